import assert from 'node:assert/strict';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';
import type { Database } from '../../src/database/database.ts';
import { describeSuspectIndexes, listComputedIndexes, SQLITE_VERSION } from '../../src/sql/index-versions.ts';
import { sql } from '../../src/sql/sql.ts';
import { View } from '../../src/sql/view.ts';
import { IN_THIS_THREAD, newCluster, openAlone } from '../support/databases.ts';

const SCHEMA = `CREATE TABLE item (text); CREATE INDEX by_lower ON item (lower(text));
  CREATE INDEX by_upper ON item (upper(text));`;

const warningOf = ({ node }: Database): string =>
  node.health().reasons.find(({ code }) => code === 'INDEX_VERSION_DIFFERS')?.message ?? '';
const suspectsOf = (database: Database): string[] =>
  describeSuspectIndexes(View.connectionOf(database).computedIndexes())?.match(/by_\w+/g) ?? [];

test('only the indexes whose entries SQLite computes are listed', () => {
  const database = new DatabaseSync(':memory:');
  database.exec(`CREATE TABLE item (id UNIQUE, size, label AS (size || '') UNIQUE, kept AS (size || '') STORED);
    CREATE TABLE other (id, size);
    CREATE INDEX plain ON other (id DESC, "size");
    CREATE INDEX stored ON item (kept COLLATE nocase);
    CREATE INDEX compared ON other (id) WHERE (size IS NULL) OR size IN (1, 2);
    CREATE INDEX expression ON other (id, size || '');
    CREATE INDEX generated ON item (label);
    CREATE INDEX partial ON other (id) WHERE date(size) > '2020';
    CREATE INDEX partial_generated ON item (id) WHERE label = '1';`);
  assert.deepEqual(
    listComputedIndexes(database).map(({ name }) => name),
    ['sqlite_autoindex_item_2', 'expression', 'generated', 'partial', 'partial_generated'],
  );
  database.close();
});

test('all nodes warn of an index that another version has written, until a REINDEX of it commits', async (t) => {
  const open = await newCluster(t, 2, { ...IN_THIS_THREAD, migrations: { 1: SCHEMA } });
  const [first, second] = await Promise.all([open(1), open(2)]);
  assert.deepEqual(suspectsOf(first), []);
  await first.exec("UPDATE zlayer_index SET versions = '3.0.0'; ANALYZE");
  const expected = `by_lower (written by 3.0.0 and ${SQLITE_VERSION})`;
  await until(() => [first, second].every((node) => warningOf(node).includes(expected) && node.node.health().ready));
  await second.exec('SAVEPOINT a; REINDEX; ROLLBACK TO a; RELEASE a');
  await second.run(sql`REINDEX by_lower`);
  assert.deepEqual(suspectsOf(second), ['by_upper']);
  await second.exec('/* all of them */ REINDEX item');
  await until(() => warningOf(first) + warningOf(second) === '');
});

test('an index of an earlier release stays suspect across writes and restarts', async (t) => {
  const open = await newCluster(t, 1, { ...IN_THIS_THREAD, migrations: { 1: SCHEMA } });
  const before = await open(1);
  await before.exec('DROP TABLE zlayer_index');
  await before.exec("INSERT INTO item VALUES ('a'); CREATE INDEX by_length ON item (length(text))");
  await before.close();
  const after = await open(1);
  await until(() => /an unknown version.*REINDEX/.test(warningOf(after)));
  assert.deepEqual(suspectsOf(after), ['by_lower', 'by_upper']);
});

test('an import checks computed indexes, and rebuilds none', async (t) => {
  const from = join(temporaryDirectory(), 'source.db');
  const source = new DatabaseSync(from);
  source.function('label', { deterministic: true }, (value) => `old ${value}`);
  source.exec(`${SCHEMA} CREATE TABLE place (size); CREATE INDEX by_label ON place (label(size));
    INSERT INTO item VALUES ('a'); INSERT INTO place VALUES (1)`);
  source.close();
  const functions = { label: { deterministic: true, call: (value: number) => `new ${value}` } };
  const database = await openAlone(t, { from, functions, migrations: {} });
  await until(() => warningOf(database).includes('by_label'));
  assert.deepEqual(suspectsOf(database), ['by_label']);
  assert.match(String(database.prepare('PRAGMA integrity_check').pluck().get()), /by_label/);
});
