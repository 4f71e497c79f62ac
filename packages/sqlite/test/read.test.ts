/** `read`, and the synchronous reads of a database without `localReads`. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import knex from 'knex';
import { type BaseDatabase, sql } from '../src/index.ts';
import { knexConfig } from '../src/orm/knex.ts';
import { sqliteKind } from '../src/tenant/sqlite-kind.ts';
import { IN_THIS_THREAD, newCluster, openAlone } from './support/databases.ts';
import { MIGRATIONS, Shops } from './tenant/support.ts';

const DEFAULTS = { localReads: undefined };
const TEXTS = sql`SELECT text FROM item`;
const REFUSED = { name: 'TypeError', message: /await database\.read\(query\).*localReads: true/ };

const SUBJECTS: Readonly<Record<string, (t: TestContext) => Promise<BaseDatabase>>> = {
  'a sole node': (t) => openAlone(t, DEFAULTS),
  async 'a tenant'(t) {
    const shops = await Shops.start(1, { kinds: { shop: sqliteKind({ migrations: MIGRATIONS }) } });
    t.after(() => shops.close());
    return await shops.open(1, 'acme');
  },
};

for (const [subject, open] of Object.entries(SUBJECTS)) {
  test(`${subject} reads synchronously only inside read`, async (t) => {
    const database = await open(t);
    await database.run(sql`INSERT INTO item (text) VALUES ('a')`);
    const statement = database.prepare(TEXTS.text).pluck();
    const reads = [
      () => database.get(TEXTS)?.['text'],
      () => database.all(TEXTS)[0]?.['text'],
      () => [...database.iterate(TEXTS)][0]?.['text'],
      () => database.execute(TEXTS).rows[0]?.[0],
      () => statement.get(),
      () => statement.all()[0],
      () => [...statement.iterate()][0],
    ];
    for (const read of reads) {
      assert.equal(await database.read(read), 'a');
      assert.throws(read, REFUSED);
      await assert.rejects(
        database.transactionAsync(async () => read()),
        REFUSED,
      );
    }
    assert.deepEqual(await database.read(TEXTS), [{ text: 'a' }]);
  });
}

test('the permission to read lasts as long as the function of read', async (t) => {
  const database = await openAlone(t, DEFAULTS);
  const afterNested = await database.read(() => {
    void database.read(() => undefined, { consistency: 'stale' });
    return database.all(TEXTS);
  });
  assert.deepEqual(afterNested, []);
  await assert.rejects(
    database.read(() => assert.fail('its own error')),
    /its own error/,
  );
  assert.throws(() => database.all(TEXTS), REFUSED);
});

test('read of a statement copies its values, and refuses what is not a query', async (t) => {
  const database = await openAlone(t, DEFAULTS);
  const bytes = Uint8Array.of(1);
  const reading = database.read(sql`SELECT hex(${bytes}) AS hex`);
  bytes.fill(2);
  assert.deepEqual(await reading, [{ hex: '01' }]);
  await assert.rejects(database.read(sql`DELETE FROM item`), /cannot write during a read/);
  await assert.rejects(database.read(sql`SELECT * FROM absent`), { code: 'SQLITE_ERROR' });
  for (const wrong of [TEXTS.text, database.prepare(TEXTS.text), undefined]) {
    await assert.rejects(Reflect.apply(database.read, database, [wrong]), {
      name: 'TypeError',
      message: /expected sql`/,
    });
  }
});

test('read of a statement sees the latest write of another node, and needs a quorum unless it is stale', async (t) => {
  const open = await newCluster(t, 2, { ...IN_THIS_THREAD, ...DEFAULTS, migrations: MIGRATIONS });
  const [first, second] = await Promise.all([open(1), open(2)]);
  const count = sql`SELECT count(*) AS count FROM item`;
  for (const [index, [writer, reader]] of [[first, second] as const, [second, first] as const].entries()) {
    await writer.run(sql`INSERT INTO item DEFAULT VALUES`);
    assert.deepEqual(await reader.read(count), [{ count: index + 1 }]);
  }
  await second.close();
  await assert.rejects(first.read(count, { timeoutMs: 50 }), { code: 'TIMEOUT' });
  assert.deepEqual(await first.read(count, { consistency: 'stale' }), [{ count: 2 }]);
});

test("the package's own reads need no localReads", async (t) => {
  const database = await openAlone(t, DEFAULTS);
  const orphan = 'CREATE TABLE part (item REFERENCES item); INSERT INTO part VALUES (1)';
  await assert.rejects(database.exec(`PRAGMA foreign_keys = OFF; ${orphan}`), /leaves rows of part/);
  assert.equal(await database.once('setup', () => undefined), true);
  const afterCreate = (connection: { pragma(text: string): unknown }, done: () => void): void => {
    for (const text of ['journal_mode = WAL', 'foreign_keys = ON', "encoding = 'UTF-8'"]) {
      connection.pragma(text);
    }
    assert.throws(() => connection.pragma('user_version'), REFUSED);
    done();
  };
  const db = knex({ ...knexConfig(database), pool: { afterCreate } });
  t.after(() => db.destroy());
  assert.deepEqual(await db('item'), []);
});
