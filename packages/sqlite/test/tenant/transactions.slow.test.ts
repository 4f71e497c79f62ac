import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { StoppedError } from 'zlayer-consensus';
import { sql, type Transaction } from '../../src/index.ts';
import { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';
import { sqliteKind } from '../../src/tenant/sqlite-kind.ts';
import { flipBit } from '../support/damage.ts';
import { insert, MIGRATIONS, Shops, textsOf } from './support.ts';

test("a tenant's transaction refuses every handle of that tenant, and none of another", async (t) => {
  const shops = await Shops.start(1);
  t.after(() => shops.close());
  const [first, second, other] = [await shops.open(1, 'a'), await shops.open(1, 'a'), await shops.open(1, 'b')];
  await insert(other, 'b');
  for (const handle of [first, second]) {
    const statement = handle.prepare('SELECT * FROM item');
    await shops.untilHibernated('a');
    for (const call of [() => void statement.all(), () => void insert(handle, 'a')]) {
      await assert.rejects(first.transaction(call), /inside its own transaction/);
    }
  }
  assert.deepEqual(await first.transaction((transaction) => [textsOf(transaction), textsOf(other)]), [[], ['b']]);
});

test("a read of a tenant admits the statements of that tenant's other handles, and none of another", async (t) => {
  const shops = await Shops.start(1, { kinds: { shop: sqliteKind({ migrations: MIGRATIONS }) } });
  t.after(() => shops.close());
  const [first, second, other] = [await shops.open(1, 'a'), await shops.open(1, 'a'), await shops.open(1, 'b')];
  await insert(first, 'a');
  const statement = second.prepare('SELECT text FROM item').pluck();
  assert.deepEqual(await first.read(() => statement.all()), ['a']);
  assert.throws(() => statement.all(), /a synchronous read/);
  await assert.rejects(
    other.read(() => statement.all()),
    /a synchronous read/,
  );
});

test("a write through a tenant's other handle fails with the async transaction that awaits it", async (t) => {
  const shops = await Shops.start(1);
  t.after(() => shops.close());
  const [first, second] = [await shops.open(1, 'a'), await shops.open(1, 'a')];
  const transfer = first.transactionAsync(() => insert(second, 'a'), { limitMs: 50 });
  await assert.rejects(transfer, { code: 'TIMEOUT', message: /inside it through the database/ });
  assert.deepEqual(await first.transaction(textsOf), []);
});

test('concurrent writes of a tenant each check their own deferred keys', async (t) => {
  const shops = await Shops.start(1);
  t.after(() => shops.close());
  const shop = await shops.open(1, 'a');
  await shop.exec(`CREATE TABLE parent (id INTEGER PRIMARY KEY);
    CREATE TABLE child (parent REFERENCES parent DEFERRABLE INITIALLY DEFERRED)`);
  const writers = [
    (script: string) => shop.exec(script),
    (script: string) => shop.transaction((transaction) => transaction.exec(script)),
  ];
  for (const [id, write] of writers.entries()) {
    const scripts = [`INSERT INTO child VALUES (${id})`, `INSERT INTO parent VALUES (${id})`];
    const outcomes = await Promise.allSettled(scripts.map(write));
    assert.deepEqual(
      outcomes.map((each) => Object(each).reason?.code),
      ['SQLITE_CONSTRAINT_FOREIGNKEY', undefined],
    );
  }
});

test('functions on three hosts consume their iterators once', async (t) => {
  const shops = await Shops.start(3);
  t.after(() => shops.close());
  const handles = await Promise.all([1, 2, 3].map((id) => shops.open(id, 'a')));
  const counts = handles.map((handle) => {
    const texts = ['a', 'b'].values();
    return handle.transaction((transaction) => {
      for (const text of texts) {
        transaction.run(sql`INSERT INTO item (text) VALUES (${text})`);
      }
      return textsOf(transaction).length;
    });
  });
  assert.deepEqual((await Promise.all(counts)).sort(), [2, 4, 6]);
});

test('a function that aborts its own signal is not reported as not applied', async (t) => {
  const shops = await Shops.start(1);
  t.after(() => shops.close());
  const [database, controller] = [await shops.open(1, 'a'), new AbortController()];
  const call = database.transaction(() => controller.abort(), { signal: controller.signal });
  await assert.rejects(call, { code: 'INDETERMINATE' });
});

test('a function is not called again if the host repeats the call of a replica that has stopped', async (t) => {
  const shops = await Shops.start(1);
  t.after(() => shops.close());
  const database = await shops.open(1, 'a');
  const { transaction: original } = SqliteStateMachine.prototype;
  const runAndStop: typeof original = async function (this: SqliteStateMachine, run, options) {
    const stopped = new StoppedError(1);
    const rolledBack = original.bind(this)((writer) => {
      run(writer);
      throw stopped;
    }, options);
    await assert.rejects(rolledBack, stopped);
    await shops.host(1).parts.replicas.whileStopped(shops.groupOf('a'));
    throw stopped;
  };
  t.mock.method(SqliteStateMachine.prototype, 'transaction', runAndStop, { times: 1 });
  const run = t.mock.fn((transaction: Transaction) => transaction.exec('INSERT INTO item DEFAULT VALUES'));
  await assert.rejects(database.transaction(run), { code: 'TIMEOUT', message: /not applied.*restarted/ });
  assert.deepEqual([run.mock.callCount(), await database.transaction(textsOf)], [1, []]);
});

test('a function is not called again after the repair of a page that it has changed', async (t) => {
  const shops = await Shops.start(3);
  t.after(() => shops.close());
  const database = await shops.open(1, 'a');
  await insert(database, 'intact');
  await shops.untilScrubbed(1);
  await shops.untilHibernated('a');
  flipBit(join(shops.directoryOf(1, 'a'), 'db'), (file) => file.indexOf('intact'));
  const run = t.mock.fn((transaction: Transaction) => transaction.exec('INSERT INTO item DEFAULT VALUES'));
  await assert.rejects(database.transaction(run), { code: 'TIMEOUT', message: /not applied.*repaired/ });
  assert.deepEqual([run.mock.callCount(), await database.transaction(textsOf)], [1, ['intact']]);
});
