/** Mistakes that queries and the test kit refuse, and that `apply` on a real node must keep executing. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { startTestCluster } from '../../testing/src/index.ts';
import { LmdbStateMachine, lmdbApp, type StateReadTransaction, type StateTransaction } from '../src/index.ts';
import { openFixture } from './state/transaction-fixture.ts';

/** The casts stand for programs whose types are not checked. */
const WRONG_OPTIONS = [
  [{ start: 'a', end: 'b' } as never, /has no option 'start'; valid options are from, to/],
  ['a' as never, /takes an options object/],
  [{ prefix: undefined } as never, /prefix is undefined/],
] as const;

test('a query refuses the options of a range that apply ignores on a real node', async (t) => {
  const fixture = await openFixture(t);
  await fixture.apply((rows) => rows.table('t').put('z', 1));
  for (const [options, message] of WRONG_OPTIONS) {
    for (const method of ['range', 'count'] as const) {
      assert.throws(() => fixture.machine.read((rows) => rows.table('t')[method](options)), message);
    }
    assert.deepEqual(await fixture.apply((rows) => [...rows.table('t').range(options)]), [['z', 1]]);
  }
  const firstPage = { from: undefined as never, limit: 10, reverse: false };
  assert.equal(
    fixture.machine.read((rows) => rows.table('t').count(firstPage)),
    1,
  );
  assert.equal(await fixture.apply((rows) => typeof rows.atomically(async () => 1)), 'object');
});

test('the test kit refuses those options in a command, and an async function in atomically', async (t) => {
  const { command, define } = appBuilder<StateTransaction, StateReadTransaction>();
  const mistakes = [
    ...WRONG_OPTIONS.map(([options, message]) => ({
      run: (rows: StateTransaction) => void rows.table('t').range(options),
      message,
    })),
    {
      run: (rows: StateTransaction) => void rows.atomically(async () => assert.fail()),
      message: /atomically takes a synchronous function/,
    },
  ];
  for (const { run, message } of mistakes) {
    const directory = temporaryDirectory();
    const app = define({ commands: { wrong: command({ run }) } });
    const cluster = await startTestCluster({
      app: (name) => lmdbApp(app, { directory: join(directory, name) }),
      nodes: 1,
    });
    t.after(() => cluster.close());
    await assert.rejects(cluster.run(cluster.node(1).commands.wrong()), message);
    await assert.rejects(cluster.agreedState(), message);
  }
});

test('the test kit refuses them in a plain apply that catches the error, and in a migration', async (t) => {
  const [[options, message]] = WRONG_OPTIONS;
  const wrong = (rows: StateTransaction): undefined => void rows.table('t').count(options);
  const apply = (rows: StateTransaction): void => assert.throws(() => wrong(rows));
  for (const isMigration of [false, true]) {
    const directory = temporaryDirectory();
    const release = (more: object) => ({
      stateMachine: (name: string) => new LmdbStateMachine({ directory: join(directory, name), apply, ...more }),
    });
    const cluster = await startTestCluster({ ...release({}), nodes: 1 });
    t.after(() => cluster.close());
    const next = release({ versions: { min: 1, max: 2 }, migrations: { 2: wrong } });
    await assert.rejects(isMigration ? cluster.upgrade(next) : cluster.run(cluster.node(1).propose(null)), message);
  }
});

test('Date.now and Math.random are the same on every node, in a command and in a migration', async (t) => {
  const { command, query, define } = appBuilder<StateTransaction, StateReadTransaction>();
  const draw = (rows: StateTransaction, { timeMs }: { timeMs: number }): undefined =>
    void rows.table('draws').put(Math.random(), Date.now() - timeMs);
  const app = define({
    commands: { draw: command({ run: (rows, _input, context) => draw(rows, context) }) },
    queries: { lateMs: query({ run: (rows) => Array.from(rows.table('draws').range(), ([, lateMs]) => lateMs) }) },
    versions: { min: 1, max: 2 },
    migrations: { 2: draw },
  });
  const directory = temporaryDirectory();
  const cluster = await startTestCluster({ app: (name) => lmdbApp(app, { directory: join(directory, name) }) });
  t.after(() => cluster.close());
  await cluster.run(cluster.node(1).commands.draw());
  await cluster.agreedState();
  assert.deepEqual(await cluster.run(cluster.node(2).queries.lateMs()), [0, 0]);
});
