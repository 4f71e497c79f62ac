/** Misuse of the transaction, and the globals that differ between nodes. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { applyAtVersion } from '../../consensus/test/support/cluster-version.ts';
import { startTestCluster } from '../../testing/src/index.ts';
import { LmdbStateMachine, lmdbApp, type StateReadTransaction, type StateTransaction } from '../src/index.ts';
import { openFixture } from './state/transaction-fixture.ts';

/** The casts stand for programs whose types are not checked. */
const WRONG_OPTIONS = [
  [{ start: 'a', end: 'b' } as never, /has no option 'start'; valid options are from, to/],
  ['a' as never, /takes an options object/],
  [{ prefix: undefined } as never, /prefix is undefined/],
] as const;

async function tryMigration(t: TestContext, migrate: (rows: StateTransaction) => unknown) {
  // The cast stands for a program whose types are not checked.
  const release = { apply: () => null, versions: { min: 1, max: 2 }, migrations: { 2: migrate as () => undefined } };
  const machine = new LmdbStateMachine({ directory: temporaryDirectory(), ...release });
  await machine.open();
  t.after(() => machine.close());
  return await machine.tryMigration(1, { logId: { term: 1, index: 1 }, timeMs: 1, version: 2, nonce: 1 });
}

test('from cluster version 7 on, apply refuses wrong options of a range, and is rolled back', async (t) => {
  const fixture = await openFixture(t);
  applyAtVersion(fixture.machine.machine, () => 7);
  await fixture.apply((rows) => rows.table('t').put('z', 1));
  for (const [options, message] of WRONG_OPTIONS) {
    for (const method of ['range', 'count'] as const) {
      const purge = (rows: StateTransaction) => [rows.table('t').remove('z'), rows.table('t')[method](options)];
      await assert.rejects(fixture.apply(purge), message);
    }
  }
  await fixture.apply((rows) => {
    assert.throws(() => rows.atomically(async () => rows.table('t').remove('z')), /takes a synchronous function/);
  });
  const all = { from: undefined as never, limit: 10, reverse: false };
  assert.deepEqual(await fixture.apply((rows) => [...rows.table('t').range(all)]), [['z', 1]]);
});

test('the trial of a migration refuses them, so that the migration cannot stop the nodes', async (t) => {
  const [[options, message]] = WRONG_OPTIONS;
  const failed = await tryMigration(t, (rows) => void rows.table('t').count(options));
  assert.match(failed?.thrown.message ?? '', message);
});

test('the trial of a migration fails if it returns new rows and writes none', async (t) => {
  const failed = await tryMigration(t, () => [['a', { cents: 500 }]]);
  assert.match(failed?.thrown.message ?? '', /returned a new state/);
  assert.equal(await tryMigration(t, (rows) => [rows.table('t').put('a', 1), 'done']), null);
  assert.equal(await tryMigration(t, (rows) => rows.table('t')), null);
});

test('a query refuses the options of a range that an entry before cluster version 7 ignores', async (t) => {
  const fixture = await openFixture(t);
  applyAtVersion(fixture.machine.machine, () => 6);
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
