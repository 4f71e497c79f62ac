/**
 * Cases in which statement-based or changeset-based replication diverges, but page-based replication must not. The
 * fuzzer's target `sql` covers triggers, foreign keys, virtual tables and the other kinds of table.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { sql } from '../src/sql/sql.ts';
import type { View } from '../src/sql/view.ts';
import { IN_THIS_THREAD, newCluster } from './support/databases.ts';

/** Each string is one transaction, and the nodes run them round-robin. */
const TRAPS: { readonly [name: string]: readonly string[] } = {
  'random() and the time in values, defaults and triggers': [
    `CREATE TABLE drawn (a, b DEFAULT (random()), c DEFAULT CURRENT_TIMESTAMP);
    CREATE TRIGGER draw AFTER INSERT ON drawn BEGIN UPDATE drawn SET a = a || randomblob(4); END`,
    "INSERT INTO drawn (a) VALUES (random()), (datetime('now', 'subsec'))",
  ],
  'the local time': ["CREATE TABLE local AS SELECT datetime('now', 'localtime')"],
  'a table without a primary key': ['CREATE TABLE keyless (a)', 'INSERT INTO keyless VALUES (1), (1)'],
  'NULL in a primary key, as in the migrations table of Drizzle': [
    'CREATE TABLE serial (id SERIAL PRIMARY KEY, hash)',
    'INSERT INTO serial (hash) VALUES (1), (2)',
  ],
  'AUTOINCREMENT of a row that is deleted at once': [
    'CREATE TABLE counted (id INTEGER PRIMARY KEY AUTOINCREMENT, a CHECK (a = id))',
    'INSERT INTO counted (a) VALUES (1); DELETE FROM counted',
    'INSERT INTO counted (a) VALUES (2)',
  ],
  'UNIQUE values that are swapped': [
    'CREATE TABLE swapped (a UNIQUE); INSERT INTO swapped VALUES (1), (2)',
    'UPDATE swapped SET a = -a; UPDATE swapped SET a = 3 + a',
  ],
  'ALTER, DROP, REINDEX and user_version': [
    'CREATE TABLE old AS SELECT 1 AS a',
    'ALTER TABLE old ADD b DEFAULT 5; CREATE INDEX by_b ON old (b); ALTER TABLE old RENAME TO new',
    'REINDEX; DROP TABLE local; PRAGMA user_version = 7',
  ],
  'pages that are freed by incremental_vacuum': [
    'CREATE TABLE large AS SELECT randomblob(300000)',
    'DELETE FROM large; PRAGMA incremental_vacuum',
    'CREATE TABLE free (n CHECK (n = 0)); INSERT INTO free SELECT * FROM pragma_freelist_count',
  ],
  'a random row id, because the largest is in use': [
    'INSERT INTO keyless (rowid) VALUES (9223372036854775807)',
    'INSERT INTO keyless VALUES (2)',
  ],
  'fractions as text': ['CREATE TABLE printed AS SELECT CAST(408763976 / 7.0 AS TEXT), json_array(0.1 + 0.2)'],
};

function readAll(view: View): unknown {
  const tables = view.all(sql`SELECT name, wr FROM pragma_table_list WHERE schema = 'main' ORDER BY name`);
  const texts = tables.map(({ name, wr }) => `SELECT ${wr === 1 ? '' : 'rowid, '}* FROM ${name}`);
  return ['PRAGMA user_version', ...texts].map((text) => view.prepare(text, { readBigInts: true }).all());
}

test('three nodes have the same rows, and finally identical files, after', async (t) => {
  const open = await newCluster(t, 3, IN_THIS_THREAD);
  const databases = await Promise.all([open(1), open(2), open(3)]);
  const compare = async (): Promise<void> => {
    const [first, ...others] = await Promise.all(databases.map((database) => database.read(readAll)));
    assert.deepEqual(others, [first, first]);
  };
  for (const [name, texts] of Object.entries(TRAPS)) {
    await t.test(name, async () => {
      for (const [index, text] of texts.entries()) {
        await databases[index % 3]?.transaction((transaction) => transaction.exec(text));
      }
      await compare();
    });
  }
  await t.test('Math.random() in a function', async () => {
    await databases[0].transaction((transaction) =>
      transaction.run(sql`INSERT INTO keyless VALUES (${Math.random()})`),
    );
    await compare();
  });
  assert.equal(databases[2].get(sql`PRAGMA integrity_check`)?.['integrity_check'], 'ok');
  await Promise.all(databases.map((database) => database.close()));
  assert.equal(new Set([1, 2, 3].map((id) => readFileSync(join(open.directoryOf(id), 'db'), 'hex'))).size, 1);
});
