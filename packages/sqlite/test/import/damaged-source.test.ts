import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { restoreFile } from '../../src/cli/offline/backup-restore.ts';
import { IN_THIS_THREAD, newCluster } from '../support/databases.ts';
import { directoryWith } from '../support/directory-with.ts';
import { newPath } from '../support/replica.ts';

const CUSTOMERS = `CREATE TABLE customer (id INTEGER PRIMARY KEY, name TEXT);
  WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 500)
  INSERT INTO customer SELECT i, 'customer ' || i || ' of the shop' FROM n`;

function create(t: TestContext, script: string): string {
  const path = newPath(t);
  const database = new DatabaseSync(path, { enableForeignKeyConstraints: false });
  database.exec(script);
  database.close();
  return path;
}

test('an import and a restore refuse an unusable file, and then accept the whole one', async (t) => {
  const whole = create(t, CUSTOMERS);
  const bytes = readFileSync(whole);
  const [open, directory] = [await newCluster(t, 1, IN_THIS_THREAD), newPath(t)];
  for (const [content, message] of [
    [bytes.subarray(0, -10), /shop\.db is truncated/],
    [bytes.subarray(0, -4096), /shop\.db: database disk image is malformed/],
    [Buffer.from(bytes).fill(0, bytes.length - 500), /shop\.db: its table customer is damaged/],
    ['', /shop\.db has no tables/],
    [CUSTOMERS, /shop\.db: file is not a database/],
    [readFileSync(create(t, `PRAGMA encoding = 'UTF-16'; ${CUSTOMERS}`)), /shop\.db uses the encoding UTF-16/],
  ] as const) {
    const from = join(directoryWith({ 'shop.db': content }), 'shop.db');
    await assert.rejects(open(1, { from }), message);
    await assert.rejects(restoreFile(from, directory), message);
  }
  await restoreFile(whole, directory);
  assert.equal((await open(1, { from: whole })).prepare('SELECT count(*) FROM customer').pluck().get(), 500);
});

test('violated constraints and an outdated search index are no damage', async (t) => {
  const source = create(
    t,
    `CREATE TABLE item (a, b CHECK (b > 0), c REFERENCES absent, d);
    PRAGMA ignore_check_constraints = on; INSERT INTO item VALUES (NULL, 0, 1, 'text');
    CREATE VIRTUAL TABLE search USING fts5 (a, content = item); INSERT INTO search VALUES ('outdated')`,
  );
  // Later versions of Node.js forbid changes of the schema table by default.
  const options = { open: true, defensive: false };
  const database = new DatabaseSync(source, options);
  database.exec(`PRAGMA writable_schema = on;
    UPDATE sqlite_schema SET sql = 'CREATE TABLE item (a ANY NOT NULL, b INT CHECK (b > 0), c INT, d INT) STRICT' WHERE name = 'item'`);
  database.close();
  await restoreFile(source, newPath(t));
});
