/** The budget of changes. The costs in this file decide the results of entries, and must never change. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { httpStatus } from 'zlayer-consensus/app';
import { startTestCluster } from '../../../testing/src/index.ts';
import { table, tableBuilder } from '../../src/index.ts';
import { sizeOf } from '../../src/rows/change-budget.ts';
import { openInline } from './inline.ts';
import { release, some, users } from './users.ts';

const TOO_MANY = { code: 'TOO_MANY_CHANGES' };
const tables = { t: table<{ id: number; n: number; data?: unknown }>().key('id').index('n', ['n']) };
/** A row costs 384 + 12 for its key + 51, and its entry 384 + 39 + 8. Their removals cost 256 and the key. */
const [INSERT, DELETE] = [447 + 431, 268 + 295];

async function withBudget(t: TestContext, budget: number | undefined) {
  const inline = await openInline(t, tables);
  inline.replica.changeBudget = budget;
  return inline;
}

function insert(db, from: number, to: number): void {
  for (let id = from; id < to; id += 1) {
    db.t.insert({ id, n: 0 });
  }
}

test('a command may use its whole budget, and is undone with one byte less', async (t) => {
  const { replica, inCommand, inQuery } = await withBudget(t, 10 * INSERT - 1);
  await assert.rejects(
    inCommand((db) => insert(db, 0, 10)),
    { ...TOO_MANY, message: /8779 bytes \(maxChangeBytes\).*batches/ },
  );
  assert.deepEqual(
    inQuery((db) => [db.t.count(), db.t.by.n.count()]),
    [0, 0],
  );
  replica.changeBudget = 10 * INSERT;
  await inCommand((db) => insert(db, 0, 10));
  const deleteAll = (db) => db.t.range().forEach((row) => void db.t.delete(row));
  replica.changeBudget = 10 * DELETE - 1;
  await assert.rejects(inCommand(deleteAll), TOO_MANY);
  replica.changeBudget = 10 * DELETE;
  await inCommand(deleteAll);
  assert.equal(
    inQuery((db) => db.t.count()),
    0,
  );
});

test('an entry without a budget has no limit', async (t) => {
  const { inCommand } = await withBudget(t, undefined);
  await inCommand((db) => insert(db, 0, 100));
});

test('a command that catches the error fails too, and the next one has a whole budget', async (t) => {
  const { inGroup, inQuery } = await withBudget(t, 10 * INSERT);
  const [caught, next] = await inGroup(
    (db) => assert.throws(() => insert(db, 0, 11)),
    (db) => insert(db, 20, 30),
  );
  assert.deepEqual([caught.code, next], [TOO_MANY.code, undefined]);
  assert.equal(
    inQuery((db) => db.t.count({ to: 20 })),
    0,
  );
});

test('a row counts once in each command, whatever the other commands of its group have changed', async (t) => {
  const { replica, inGroup } = await withBudget(t, 3 * INSERT);
  const rewrite = (count: number) => (db) => {
    for (let round = 0; round < 50; round += 1) {
      for (let id = 0; id < count; id += 1) {
        db.t.delete({ id });
        db.t.insert({ id, n: 0 });
      }
    }
  };
  const codes = async () => (await inGroup(rewrite(3), rewrite(3), rewrite(4))).map((error) => error?.code);
  assert.deepEqual(await codes(), [undefined, undefined, TOO_MANY.code]);
  await replica.reopen();
  assert.deepEqual(await codes(), [undefined, undefined, TOO_MANY.code]);
});

test('undeclared tables, timers and cancellations count too', async (t) => {
  const { run, inGroup } = await withBudget(t, 10_000);
  const times = (count: number, write: (db, context, key: string) => void) => (db, context) => {
    for (let at = 0; at < count; at += 1) {
      write(db, context, String(100 + at));
    }
  };
  for (const [count, write] of [
    [24, (db, _, key) => db.$table('raw').put(key, 1)],
    [37, (db, _, key) => db.$table('raw').remove(key)],
    [6, (_, { schedule }, key) => schedule(key, run, 0, { afterMs: 1 })],
    [6, (_, { cancel }, key) => cancel(key)],
  ]) {
    const errors = await inGroup(times(count, write), times(count + 1, write));
    assert.deepEqual(
      errors.map((error) => error?.code),
      [undefined, TOO_MANY.code],
      String(write),
    );
  }
});

test('the size of a value does not depend on which objects it shares', () => {
  const part = {
    text: 'abc',
    list: [1n, null, new Date(0)],
    map: new Map([['k', new Set([1])]]),
    bytes: Buffer.of(1, 2),
  };
  assert.equal(sizeOf(part), 32 + 16 + 11 + (32 + 9 + 8 + 32) + (32 + 9 + 40) + 34);
  assert.equal(sizeOf([part, part]), sizeOf([part, structuredClone(part)]));
  const cycle = { self: {} };
  cycle.self = cycle;
  assert.equal(sizeOf(cycle), 44);
});

test('a member has the same size in a row, an array, a set and a map, with or without other members', () => {
  for (const [member, size] of [
    [null, 8],
    [1.5, 8],
    ['abc', 11],
    [0x100n, 11],
    [{ a: 'bc' }, 32 + 1 + 10],
    [['a'], 32 + 9],
    [new Date(0), 32],
    [new ArrayBuffer(5), 37],
  ]) {
    const containers = [
      [{ name: member }, 4],
      [{ name: member, id: 1 }, 4 + 2 + 8],
      [Object.assign(Object.create(null), { name: member }), 4],
      [[member], 0],
      [[member, ...new Array(16).fill(0)], 16 * 8],
      [new Set([member]), 0],
      [new Map([[1, member]]), 8],
    ];
    assert.equal(sizeOf(member), size);
    assert.deepEqual(
      containers.map(([container]) => sizeOf(container)),
      containers.map(([, others]) => 32 + others + size),
    );
  }
});

test('a command forgets rows beyond a share of the budget, and still sees its own writes', async (t) => {
  const { replica, inCommand } = await withBudget(t, undefined);
  await inCommand((db) => insert(db, 0, 200));
  replica.changeBudget = 16 * 5000;
  const lookUpOthers = (db) => db.t.range({ from: 2 }).forEach((row) => void db.t.get(row));
  await inCommand((db) => {
    const first = db.t.get({ id: 0 });
    db.t.get({ id: 1 });
    assert.equal(db.t.get({ id: 0 }), first);
    const scan = db.t.range({ to: 2 });
    db.t.update({ id: 0 }, (row) => void Object.assign(row, { n: 7 }));
    db.t.delete({ id: 1 });
    lookUpOthers(db);
    assert.deepEqual(scan.toArray(), [{ id: 0, n: 7 }]);
    const early = db.t.get({ id: 2 });
    lookUpOthers(db);
    assert.notEqual(db.t.get({ id: 2 }), early);
  });
  const nested = inCommand((db) =>
    db.t.update({ id: 0 }, () => {
      lookUpOthers(db);
      db.t.delete({ id: 0 });
    }),
  );
  await assert.rejects(nested, /was written during its own update/);
});

test('the lowest limit of the members applies on all, and rises once all have a higher one', async (t) => {
  let maxChangeBytes = 1e9;
  const cluster = await startTestCluster({ app: () => release(users, 1, { maxChangeBytes }).app });
  t.after(() => cluster.close());
  const restartFollower = async (limit: number): Promise<void> => {
    const id = ((await cluster.leader()).nodeId % 3) + 1;
    maxChangeBytes = limit;
    cluster.crash(id);
    await cluster.restart(id);
    await cluster.advance(3000);
  };
  const put = (key: string) => cluster.run(cluster.node(1).commands.put(some(100), { idempotencyKey: key }));
  await restartFollower(10_000);
  const error = await put('a').catch((thrown) => thrown);
  assert.deepEqual([error.code, error.isUndone, httpStatus(error)], ['APPLY_FAILED', true, 413]);
  await restartFollower(1e9);
  await assert.rejects(put('a'), (again) => httpStatus(again) === 413);
  assert.equal((await put('b')).value, 100);
  await cluster.agreedState();
});

test('a migration meets the budget in its trial, and one within it is activated', async (t) => {
  let app = release(users, 1, { maxChangeBytes: 100_000 }).app;
  const cluster = await startTestCluster({ app: () => app });
  t.after(() => cluster.close());
  await cluster.run(cluster.node(1).commands.put(some(200)));
  const deploy = async (maxChangeBytes: number): Promise<void> => {
    ({ app } = release(users, 2, { maxChangeBytes, migrate: (row) => void Object.assign(row, { age: 1 }) }));
    cluster.ids.forEach((id) => void cluster.crash(id));
    await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
  };
  const failure = () =>
    cluster
      .node(1)
      .health()
      .reasons.find(({ code }) => code === 'MIGRATION_FAILED')?.message;
  await deploy(80_000);
  await cluster.until(() => failure() !== undefined);
  assert.match(failure(), /version 2 failed: the changes exceed the limit of one transaction, 80000 bytes/);
  await deploy(100_000);
  await cluster.until(() => cluster.ids.every((id) => cluster.node(id).requestVersion() === 2));
  assert.ok((await cluster.run(cluster.node(1).queries.all())).every(({ age }) => age === 1));
});

test('a timer beyond the budget becomes a dead letter, which passes once the limit is raised', async (t) => {
  let maxChangeBytes = 10_000;
  const build = () => {
    const { command, query, define } = tableBuilder(tables, { maxChangeBytes });
    const fill = command({ run: (db) => insert(db, 0, 20) });
    const start = command({ run: (_db, _input, { schedule }) => schedule('job', fill, undefined, { afterMs: 1 }) });
    return define({ commands: { start, fill }, queries: { count: query({ run: (db) => db.t.count() }) } });
  };
  const cluster = await startTestCluster({
    app: () => ({ instantiate: (host) => build().instantiate({ ...host, onUnhandled: undefined }) }),
    nodes: 1,
  });
  t.after(() => cluster.close());
  await cluster.run(cluster.node(1).commands.start());
  await cluster.advance(2000);
  maxChangeBytes = 100_000;
  cluster.crash(1);
  const node = await cluster.restart(1);
  const [letter] = await cluster.run(node.deadLetters.list());
  assert.match(letter.error, /maxChangeBytes/);
  await cluster.run(node.deadLetters.retry(letter.key));
  assert.equal(await cluster.run(node.queries.count()), 20);
});

test('the timers of a rehearsal count too, also before the first request has stored the budget', async (t) => {
  let mostTimers = 0;
  const { command, define } = tableBuilder(tables, { maxChangeBytes: 10_000 });
  const flood = command({
    run(_db, _input, { schedule }) {
      for (let count = 1; count <= 1000; count += 1) {
        schedule(`${count}`, flood, undefined, { afterMs: 1 });
        mostTimers = Math.max(mostTimers, count);
      }
    },
  });
  const cluster = await startTestCluster({
    app: define({ commands: { flood } }),
    nodes: 1,
  });
  t.after(() => cluster.close());
  await assert.rejects(cluster.run(cluster.node(1).commands.flood()), { code: 'APPLY_FAILED' });
  assert.equal(mostTimers, 6);
});
