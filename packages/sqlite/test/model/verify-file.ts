/** Verifies a file with Node.js's SQLite and, if it is installed, with the `sqlite3` program. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import type { DatabaseSync } from 'node:sqlite';
import { FINGERPRINT_SQL } from './contents.ts';

const hasProgram = spawnSync('sqlite3', ['--version']).status === 0;

/** Throws unless the file passes the integrity check and has the expected fingerprint. */
export function verifyFile(database: DatabaseSync, path: string, fingerprint: string): void {
  assert.deepEqual({ ...database.prepare('PRAGMA integrity_check').get() }, { integrity_check: 'ok' });
  if (!hasProgram) {
    return;
  }
  const sql = `PRAGMA integrity_check; SELECT fingerprint FROM (${FINGERPRINT_SQL})`;
  const { stdout, stderr } = spawnSync('sqlite3', ['-cmd', '.timeout 10000', path, sql], { encoding: 'utf8' });
  assert.equal(`${stdout}${stderr}`, `ok\n${fingerprint}\n`);
}
