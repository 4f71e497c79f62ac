/** A stack overflow on tables fails its command if the other members overflow too, and stores nothing otherwise. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import type { AppHost } from 'zlayer-consensus/app';
import { startTestCluster } from '../../../testing/src/index.ts';
import { StateEnvironment } from '../../src/disk/state-environment.ts';
import { LmdbStateMachine, table, tableBuilder } from '../../src/index.ts';
import { StateStore } from '../../src/store/state-store.ts';
import { Replica } from '../state/replica.ts';
import { makeDirectory } from '../state/state-kit.ts';
import { openInline } from './inline.ts';

const tables = { t: table<{ id: number; n: number }>().key('id').index('n', ['n']) };
const endless = (depth: number): number => endless(depth + 1) + 1;

async function start(t: TestContext, overflows: (process: number) => boolean, migrates = false) {
  let count = 0;
  const instantiate = (host?: AppHost) => {
    count += 1;
    const process = count;
    const { command, query, define } = tableBuilder(tables);
    const add = command({ run: (db, id: number) => void db.t.insert({ id, n: 0 }) });
    const deep = command({ run: (db) => db.t.insert({ id: -1, n: 0 }).n + (overflows(process) ? endless(0) : 0) });
    const queries = {
      ids: query({
        run: (db) =>
          db.t.by.n
            .range()
            .map(({ id }) => id)
            .toArray(),
      }),
    };
    const versions = migrates ? { versions: { min: 1, max: 2 }, migrations: { 2: () => void endless(0) } } : {};
    return define({ commands: { add, deep }, queries, ...versions }).instantiate({ ...host, guard: undefined });
  };
  const cluster = await startTestCluster({ app: { instantiate } });
  t.after(() => cluster.close().catch(() => undefined));
  return cluster;
}

test('only the command fails, also after a restart', async (t) => {
  const cluster = await start(t, () => true);
  const { commands } = cluster.node(2);
  const calls = await cluster.run(
    Promise.allSettled([commands.add(1), commands.deep(), commands.deep(), commands.add(2)]),
  );
  assert.deepEqual(
    calls.map((call) => call.reason?.code),
    [undefined, 'APPLY_FAILED', 'APPLY_FAILED', undefined],
  );
  await cluster.advance(5000);
  cluster.ids.forEach((id) => void cluster.crash(id));
  await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
  assert.deepEqual(await cluster.run(cluster.node(1).queries.ids()), [1, 2]);
});

test('a node that overflows alone stops, and has the row after its restart', async (t) => {
  const cluster = await start(t, (process) => process === 3);
  const node = cluster.node(3);
  await cluster.run(
    cluster
      .node(1)
      .commands.deep()
      .catch(() => undefined),
  );
  await cluster.until(() => node.signal.aborted);
  cluster.crash(3);
  await cluster.restart(3);
  assert.deepEqual(await cluster.run(cluster.node(3).queries.ids()), [-1]);
});

test('a migration that overflows fails its trial', async (t) => {
  await assert.rejects(
    start(t, () => false, true),
    /version 2 failed: Maximum call stack size exceeded/,
  );
});

test('the store gets nothing of a group whose overflow is not confirmed', async (t) => {
  const commit = t.mock.method(StateStore.prototype, 'commit');
  const machine = new LmdbStateMachine({ directory: makeDirectory(t), apply: () => endless(0) });
  await new Replica(machine).open();
  const command = { request: null, context: { logId: { term: 1, index: 1 }, timeMs: 1, version: 1, nonce: 0 } };
  const applied = { lastApplied: command.context.logId };
  const confirmOverflows = () => Promise.reject(new Error('completed elsewhere'));
  const commands = { applied, next: () => command, respond() {}, changedRecords: () => [], confirmOverflows };
  await assert.rejects(async () => await machine.apply(commands), /completed elsewhere/);
  assert.equal(commit.mock.callCount(), 0);
  await machine.close();
});

test('an overflow at any point of a write or a scan is undone, and leaves no cursor open', async (t) => {
  const write = t.mock.method(StateEnvironment.prototype, 'write');
  const { replica, inCommand, inQuery } = await openInline(t, tables);
  await inCommand((db) => [1, 2, 3].map((id) => db.t.insert({ id, n: id })));
  await replica.flush();
  const before = await replica.checksum();
  const work = (db, depth: number): void => {
    for (const row of db.t.by.n.range({ limit: 2 })) {
      db.t.update(row, (each) => void Object.assign(each, { n: each.n + 1 }));
    }
    db.t.insert({ id: 10 + depth, n: 1e9 });
  };
  const recurse = (db, depth: number): void => db.t.range({ limit: 1 }).forEach(() => void recurse(db, depth + 1));
  await assert.rejects(
    inCommand((db) => recurse(db, 0)),
    RangeError,
  );
  for (let margin = 0; margin < 400; margin += 4) {
    const attempt = inCommand((db) => {
      work(db, 1);
      const deepest = (depth: number): number => {
        try {
          return deepest(depth + 1);
        } catch {
          return depth;
        }
      };
      const descend = (left: number): void => (left === 0 ? work(db, 0) : descend(left - 1));
      descend(deepest(0) - margin);
      endless(0);
    });
    await assert.rejects(attempt);
  }
  assert.equal(await replica.checksum(), before);
  assert.deepEqual(
    inQuery((db) =>
      db.t.by.n
        .range()
        .map(({ n }) => n)
        .toArray(),
    ),
    [1, 2, 3],
  );
  const transaction = write.mock.calls.at(-1).this.pin();
  assert.equal(transaction.refCount, 1);
  transaction.done();
});
