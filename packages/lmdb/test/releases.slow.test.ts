/** Releases of a state in LMDB, on the test kit. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { LmdbStateMachine, lmdbApp, type StateReadTransaction, type StateTransaction } from 'zlayer-consensus-lmdb';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { startTestCluster } from '../../testing/src/index.ts';

test('an application is upgraded with a migration, and a renamed effect is found', async () => {
  const folder = temporaryDirectory();
  const { command, query, effect, define } = appBuilder<StateTransaction, StateReadTransaction>();
  const mailed: string[] = [];
  const release = (max: number, effectName: string) => {
    const mail = effect({ run: (order: string) => void mailed.push(order) });
    const place = command({
      run(rows, order: string, { emit }) {
        rows.table('orders').put(order, true);
        emit(mail, order);
      },
    });
    const count = (rows: StateTransaction): void => rows.table('totals').put('orders', rows.table('orders').count());
    const app = define({
      commands: { place },
      queries: { total: query({ run: (rows) => rows.table('totals').get('orders') }) },
      effects: { [effectName]: mail },
      versions: { min: 1, max },
      migrations: max === 2 ? { 2: count } : {},
    });
    return { app: (name: string) => lmdbApp(app, { directory: join(folder, name) }) };
  };
  const cluster = await startTestCluster(release(1, 'mail'));
  try {
    await cluster.run(cluster.node(1).commands.place('a'));
    await cluster.upgrade(release(2, 'mail'), (node) => node.nodeId === 1 && cluster.run(node.commands.place('b')));
    await cluster.run((await cluster.leader()).raft.trigger().snapshot());
    cluster.crash(1, { losesData: true });
    await cluster.restart(1);
    assert.deepEqual([await cluster.run(cluster.node(1).queries.total()), mailed], [2, ['a', 'b']]);
    await assert.rejects(cluster.upgrade(release(2, 'sendMail')), /an outcome of 'mail'/);
  } finally {
    await cluster.close();
  }
});

test('a release may remove a command and change a response, but not what the other commands write', async (t) => {
  const folder = temporaryDirectory();
  const { command, define } = appBuilder<StateTransaction, StateReadTransaction>();
  const adding = (step: number, response: string) =>
    command({
      run(rows) {
        const totals = rows.table<string, number>('totals');
        totals.put('orders', 2 * (totals.get('orders') ?? 0) + step);
        return response;
      },
    });
  const release = (commands: Record<string, ReturnType<typeof adding>>) => ({
    app: (name: string) => lmdbApp(define({ commands }), { directory: join(folder, name) }),
  });
  const cluster = await startTestCluster({ ...release({ kept: adding(1, 'a'), removed: adding(5, 'a') }), nodes: 1 });
  t.after(() => cluster.close());
  for (const name of ['removed', 'kept', 'removed']) {
    await cluster.run(Promise.resolve(cluster.node(1).commands[name]?.()));
  }
  await cluster.upgrade(release({ kept: adding(1, 'b') }));
  await assert.rejects(cluster.upgrade(release({ kept: adding(2, 'b') })), /their checksums differ/);
});

test('a watch sees a write, a migration and a snapshot', async (t) => {
  const folder = temporaryDirectory();
  const double = (rows: StateTransaction): void => rows.table('totals').put('all', 2 * totalOf(rows));
  const totalOf = (rows: StateReadTransaction): number => rows.table<string, number>('totals').get('all') ?? 0;
  const release = (max: number) => ({
    stateMachine: (name: string) =>
      new LmdbStateMachine<number, void>({
        directory: join(folder, name),
        apply: (rows, total) => rows.table('totals').put('all', total),
        versions: { min: 1, max },
        migrations: max === 2 ? { 2: double } : {},
      }),
  });
  const cluster = await startTestCluster({ ...release(1), config: { maxInSnapshotLogToKeep: 0 } });
  t.after(() => cluster.close());
  let watched: { readonly id: number; readonly totals: AsyncIterator<number> } | undefined;
  const next = async (): Promise<unknown> => watched && (await cluster.run(watched.totals.next())).value;
  await cluster.upgrade(release(2), async (node) => {
    if (watched === undefined) {
      watched = { id: node.nodeId, totals: node.watch(totalOf) };
      assert.equal(await next(), 0);
      await cluster.run(node.propose(3));
      assert.equal(await next(), 3);
    }
  });
  assert.equal(await next(), 6);

  const others = [1, 2, 3].filter((id) => id !== watched?.id);
  cluster.partition(others);
  const leader = await cluster.leader();
  await cluster.run(leader.propose(7));
  await cluster.run(leader.raft.trigger().snapshot());
  await cluster.run(leader.raft.trigger().purgeLog(leader.metrics().lastApplied.index));
  cluster.heal();
  assert.equal(await next(), 7);
});

test('a pending effect whose handler was removed fails the upgrade', async () => {
  const folder = temporaryDirectory();
  const { command, effect, define } = appBuilder<StateTransaction, StateReadTransaction>();
  const mail = effect({ run: () => assert.fail('down'), backoffMs: 300_000 });
  const place = command({ run: (_rows, _input, { emit }) => emit(mail, undefined) });
  const first = define({ commands: { place }, effects: { mail }, versions: { min: 1, max: 2 } });
  const next = define({ commands: {}, versions: { min: 2, max: 2 } });
  const directoryOf = (name: string) => ({ directory: join(folder, name) });
  const running = define({ commands: { place }, effects: { mail } });
  const cluster = await startTestCluster({ app: (name) => lmdbApp(running, directoryOf(name)), nodes: 1 });
  try {
    await cluster.run(cluster.node(1).commands.place());
    await cluster.upgrade({ app: (name) => lmdbApp(first, directoryOf(name)) });
    await assert.rejects(
      cluster.upgrade({ app: (name) => lmdbApp(next, directoryOf(name)) }),
      /lacks \(the effect 'mail'/,
    );
  } finally {
    await cluster.close();
  }
});

test('an apply that writes another row is found, although it returns nothing', async () => {
  const folder = temporaryDirectory();
  const release = (fee: number) => ({
    stateMachine: (name: string) =>
      new LmdbStateMachine<number, void>({
        directory: join(folder, name),
        apply: (rows, cents) => rows.table('payments').put(cents, cents + fee),
      }),
  });
  const cluster = await startTestCluster({ ...release(1), nodes: 1 });
  try {
    await cluster.run(cluster.node(1).propose(10));
    await cluster.upgrade(release(1));
    await assert.rejects(cluster.upgrade(release(5)), /their checksums differ/);
  } finally {
    await cluster.close();
  }
});

test('a state that differs is fenced through a restart, and is replaced by an operator', async () => {
  const folder = temporaryDirectory();
  const cluster = await startTestCluster({
    stateMachine: (name: string) => {
      const fee = (cents: number): number => (cents === 10 && /3/.test(name) ? 5 : 1);
      return new LmdbStateMachine<number, void>({
        directory: join(folder, name),
        apply: (rows, cents) => rows.table('payments').put(cents, cents + fee(cents)),
      });
    },
  });
  const read = (id: number) => cluster.run(cluster.node(id).read((rows) => rows.table('payments').get(10)));
  try {
    await cluster.run(cluster.node(1).propose(10));
    await cluster.advance(15_000);
    cluster.crash(3);
    await cluster.restart(3);
    await assert.rejects(read(3), { code: 'NOT_LEADER', message: /STATE_DIVERGED/ });
    await cluster.run(cluster.node(1).replaceState({ from: 3, to: [1, 2] }));
    await cluster.run(cluster.node(2).propose(20));
    await cluster.advance(15_000);
    assert.deepEqual([await read(1), await read(2), await read(3)], [15, 15, 15]);
  } finally {
    await cluster.close();
  }
});

test('a full table keeps its newest idempotency keys after keyRetentionMs was lowered', async (t) => {
  const folder = temporaryDirectory();
  const { command, define } = appBuilder<StateTransaction, StateReadTransaction>();
  const release = (keyRetentionMs: number) => {
    const app = define({
      commands: { at: command({ run: (_rows, _input, { logId }) => logId.index }) },
      keyRetentionMs,
      maxKeys: 4,
    });
    return { app: (name: string) => lmdbApp(app, { directory: join(folder, name) }) };
  };
  const cluster = await startTestCluster(release(86_400_000));
  t.after(() => cluster.close());
  const callEach = async (keys: string): Promise<number[]> => {
    const indexes: number[] = [];
    for (const idempotencyKey of keys) {
      await cluster.advance(2);
      indexes.push((await cluster.run(cluster.node(1).commands.at(undefined, { idempotencyKey }))).value);
    }
    return indexes;
  };
  await callEach('abcd');
  await cluster.upgrade(release(60_000));
  assert.deepEqual(await callEach('efg'), await callEach('efg'));
  await cluster.advance(10_000);
  const indexes = await callEach('hij');
  assert.deepEqual(await callEach('hij'), indexes);
  await cluster.advance(60_000);
  assert.notDeepEqual(await callEach('hij'), indexes);
});
