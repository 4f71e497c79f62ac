import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { describe, test } from 'node:test';
import { sql } from '../../src/sql/sql.ts';
import { IN_THIS_THREAD, newCluster, openAlone } from '../support/databases.ts';

const MIGRATIONS = {
  '001': `CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT);
    CREATE TABLE sale (id INTEGER PRIMARY KEY, item REFERENCES item ON DELETE CASCADE);
    CREATE TABLE count (items INTEGER) ;
    CREATE TABLE other (text TEXT);
    CREATE TRIGGER counter AFTER INSERT ON item BEGIN INSERT INTO count VALUES (1); END;
    CREATE VIRTUAL TABLE search USING fts5 (text)`,
};
const TABLES = ['item', 'sale', 'count', 'other'];

describe('watch', () => {
  test('reports tables that other nodes change, including through triggers and cascades', async (t) => {
    const open = await newCluster(t, 3, IN_THIS_THREAD);
    const [watching, writing] = await Promise.all([1, 2, 3].map((id) => open(id, { migrations: MIGRATIONS })));
    assert.ok(watching && writing);
    await watching.read(() => undefined);
    const changes = watching.watch(TABLES);
    const next = async (): Promise<readonly string[]> => (await changes.next()).value?.tables ?? [];
    await writing.run(sql`INSERT INTO item (text) VALUES ('a')`);
    assert.deepEqual(await next(), ['item', 'count']);
    await writing.run(sql`INSERT INTO search VALUES ('a')`);
    await writing.run(sql`INSERT INTO sale (item) VALUES (1)`);
    assert.deepEqual(await next(), ['sale']);
    await writing.run(sql`DELETE FROM item`);
    assert.deepEqual(await next(), ['item', 'sale']);
    // A reported change is already readable.
    assert.deepEqual(watching.all(sql`SELECT * FROM sale`), []);
    await writing.run(sql`ALTER TABLE other ADD COLUMN more TEXT`);
    assert.deepEqual(await next(), TABLES);
  });

  test('attributes overflow pages to their table', async (t) => {
    const database = await openAlone(t, { migrations: MIGRATIONS });
    const changes = database.watch(TABLES);
    const fill = sql`WITH RECURSIVE number (value) AS (SELECT 1 UNION ALL SELECT value + 1 FROM number WHERE value < 900)
      INSERT INTO other SELECT printf('%5000c', value) FROM number`;
    await database.run(fill);
    await database.run(sql`INSERT INTO sale (item) VALUES (NULL)`);
    assert.deepEqual((await changes.next()).value?.tables, ['sale', 'other']);
    // This row is beyond the range of the first pointer map page.
    await database.run(sql`UPDATE other SET text = text || 'a' WHERE rowid = 880`);
    assert.deepEqual((await changes.next()).value?.tables, ['other']);
  });

  test('resumes from a position, and ends when its signal aborts or the database closes', async (t) => {
    const database = await openAlone(t, { migrations: MIGRATIONS });
    const from = database.position;
    assert.deepEqual((await database.watch(['item'], { from: from - 1 }).next()).value?.tables, ['item']);
    await database.run(sql`INSERT INTO item (text) VALUES ('a')`);
    await database.run(sql`INSERT INTO other VALUES ('a')`);
    const { value } = await database.watch(TABLES, { from }).next();
    assert.deepEqual(value, { tables: ['item', 'count', 'other'], position: database.position });
    for (const table of ['search', 'absent']) {
      assert.throws(() => database.watch([table]), TypeError);
    }
    assert.throws(() => Reflect.apply(database.watch, database, ['item']), /takes an array of table names/);
    const controller = new AbortController();
    const aborted = database.watch(TABLES, { signal: controller.signal }).next();
    const last = database.watch(TABLES).next();
    controller.abort(new Error('enough'));
    await assert.rejects(aborted, { message: 'enough' });
    await database.close();
    assert.deepEqual(await last, { done: true, value: undefined });
  });

  test('is not woken by changes to other tables', async (t) => {
    const database = await openAlone(t, { migrations: MIGRATIONS });
    const { signal } = new AbortController();
    const next = database.watch(['sale', 'other'], { signal }).next();
    // A watcher checks its signal whenever it wakes.
    const { mock } = t.mock.method(signal, 'throwIfAborted');
    await database.run(sql`INSERT INTO item (text) VALUES ('a')`);
    await database.run(sql`INSERT INTO item (text) VALUES ('b')`);
    assert.equal(mock.callCount(), 0);
    await database.run(sql`INSERT INTO other VALUES ('a')`);
    assert.deepEqual((await next).value, { tables: ['other'], position: database.position });
  });

  test('wakes on a schema change, and ends on close even if it watches no tables', async (t) => {
    const database = await openAlone(t, { migrations: MIGRATIONS });
    const [next, last] = [database.watch(['other']).next(), database.watch([]).next()];
    await database.run(sql`CREATE TABLE more (text)`);
    assert.deepEqual((await next).value?.tables, ['other']);
    await database.close();
    assert.equal((await last).done, true);
  });

  test('shares one abort listener among watches with the same signal', async (t) => {
    const database = await openAlone(t, { migrations: MIGRATIONS });
    const controller = new AbortController();
    const { signal } = controller;
    const waiting = TABLES.map((table) => database.watch([table], { signal }).next());
    const listenerCount = getEventListeners(signal, 'abort').length;
    controller.abort(new Error('enough'));
    await Promise.all(waiting.map((next) => assert.rejects(next, { message: 'enough' })));
    assert.equal(listenerCount, 1);
  });

  test('ends immediately if `return` or `throw` is called while it waits', async (t) => {
    const database = await openAlone(t, { migrations: MIGRATIONS });
    const { signal } = new AbortController();
    const [returned, thrown] = [database.watch(TABLES, { signal }), database.watch(TABLES, { signal })];
    const ends = [returned.next(), returned.return(), thrown.next()];
    const failure = assert.rejects(thrown.throw(new Error('enough')), { message: 'enough' });
    assert.equal(getEventListeners(signal, 'abort').length, 0);
    assert.deepEqual(await Promise.all(ends), Array(3).fill({ done: true, value: undefined }));
    await failure;
  });
});
