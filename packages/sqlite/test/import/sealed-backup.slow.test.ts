/** The checksum at the end of a backup file. */
import assert from 'node:assert/strict';
import { copyFileSync, existsSync, readFileSync, symlinkSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { recoverDatabase } from '../../src/backup/recover.ts';
import { runCli } from '../../src/cli/run-cli.ts';
import { findBrokenSeal } from '../../src/file/seal.ts';
import { sql } from '../../src/sql/sql.ts';
import { newCluster, openAlone } from '../support/databases.ts';
import { newPath } from '../support/replica.ts';

const IBAN = 'DE02120300000000202051';
const MIGRATIONS = { '001': 'CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT)' };
const INSERT = sql`INSERT INTO item (text) VALUES (${IBAN}), (hex(randomblob(700000)))`;
const MISMATCH = /does not match its checksum/;

async function run(...args: readonly string[]): Promise<string> {
  const lines: string[] = [];
  const code = await runCli(args, (line) => lines.push(line));
  return `${code} ${lines.join(' ')}`;
}

async function newBackup(t: TestContext): Promise<string> {
  const [database, path] = [await openAlone(t), newPath(t)];
  await database.run(INSERT);
  await database.backup(path);
  return path;
}

/** Changes one digit of a value, which no check of the file's structure notices. */
function damage(path: string): void {
  writeFileSync(path, readFileSync(path, 'latin1').replace(IBAN, IBAN.replace('2051', '3051')), 'latin1');
}

test('every way to write a backup file seals it, with the pages of the node', async (t) => {
  const [store, open] = [temporaryDirectory(), await newCluster(t, 1)];
  const [ofCall, ofCommand, ofCopy, recovered] = [newPath(t), newPath(t), newPath(t), newPath(t)];
  const database = await open(1, { migrations: MIGRATIONS, backup: { store } });
  await database.run(INSERT);
  await database.backup(ofCall);
  await database.close();
  await recoverDatabase({ store, to: recovered });
  assert.match(await run('backup', open.directoryOf(1), '--to', ofCommand), /^0 /);
  assert.match(await run('backup', ofCommand, '--to', ofCopy), /^0 /);
  const paths = [ofCall, ofCommand, ofCopy, recovered];
  assert.match(await run('compare', open.directoryOf(1), ...paths), /^0 .*valid, state \w+, \d+ pages/);
  for (const path of paths) {
    damage(path);
    assert.match(String(findBrokenSeal(path)), MISMATCH);
  }
});

test('a damaged backup is not imported, restored, copied or found valid, until its seal is removed', async (t) => {
  const [from, copy, directory] = [await newBackup(t), newPath(t), join(temporaryDirectory(), 'node')];
  // Reading it must not disable the check.
  assert.match(await run('verify', from), /^0 /);
  damage(from);
  await assert.rejects(openAlone(t, { from }), { code: 'CORRUPTION', message: MISMATCH });
  for (const args of [['verify'], ['restore', '--to', directory], ['backup', '--to', copy]]) {
    assert.match(await run(...args, from), /^2 .*does not match its checksum/);
  }
  assert.deepEqual([copy, join(directory, 'db-restored')].filter(existsSync), []);
  const [, size] = /truncate -s (\d+)/.exec(String(findBrokenSeal(from))) ?? [];
  truncateSync(from, Number(size));
  assert.match(await run('restore', from, '--to', directory), /^0 /);
});

const EDITS = [
  'SELECT count(*) FROM item',
  "UPDATE item SET text = 'corrected' WHERE id = 1",
  'INSERT INTO item (text) VALUES (hex(randomblob(50000)))',
  'DELETE FROM item WHERE id = 2; PRAGMA incremental_vacuum',
  'CREATE INDEX by_id ON item (id)',
  'VACUUM',
  'PRAGMA user_version = 7',
  'PRAGMA journal_mode = delete',
  "PRAGMA journal_mode = delete; UPDATE item SET text = 'corrected' WHERE id = 1; PRAGMA journal_mode = wal",
  "PRAGMA locking_mode = exclusive; PRAGMA journal_mode = off; UPDATE item SET text = 'corrected' WHERE id = 1",
  'PRAGMA cache_size = 1; BEGIN; UPDATE item SET text = lower(text); ROLLBACK',
];

test('a backup that SQLite has changed is intact, and is accepted while it is open and afterwards', async (t) => {
  const backup = await newBackup(t);
  for (const edit of EDITS) {
    const [path, link] = [newPath(t), newPath(t)];
    copyFileSync(backup, path);
    symlinkSync(path, link);
    const file = new DatabaseSync(path);
    file.exec(edit);
    assert.equal(file.prepare('PRAGMA integrity_check').get()?.['integrity_check'], 'ok', edit);
    assert.equal(findBrokenSeal(link), null, edit);
    file.close();
    assert.match(await run('restore', path, '--to', join(temporaryDirectory(), 'node')), /^0 /, edit);
  }
});
