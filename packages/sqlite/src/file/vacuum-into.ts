/** Copies a database that another program has written, for an import or a restore. */
import { writeFileSync } from 'node:fs';
import type { DatabaseSync } from 'node:sqlite';
import { fileModeFor, isError } from 'zlayer-consensus/toolkit';
import { connect, type UserCode } from '../sql/user-code.ts';
import { assertSpaceForCopy } from './database-file.ts';

/**
 * Opens the database read-only. VACUUM runs its CREATE statements again, and so must accept the strings in double quotes
 * that SQLite accepts in any stored schema.
 */
export function openSource(path: string, code: UserCode = {}): DatabaseSync {
  return connect(path, { ...code, doubleQuotedStrings: true }, { readOnly: true });
}

/**
 * Writes a compacted copy of the database at `source`, which is open as `database`. `copy` must not exist.
 * @throws TypeError if its schema needs a collation that the connection lacks
 * @throws ConsensusError `NO_SPACE` if the copy does not fit
 */
export function vacuumInto(
  database: DatabaseSync,
  { source, copy }: { readonly source: string; readonly copy: string },
  minFreeDiskBytes?: number,
): void {
  const pragma = (name: string): number => Number(database.prepare(`PRAGMA ${name}`).get()?.[name]);
  assertSpaceForCopy(copy, (pragma('page_count') - pragma('freelist_count')) * pragma('page_size'), minFreeDiskBytes);
  // SQLite would create the file readable by all users.
  writeFileSync(copy, '', { flag: 'wx', mode: fileModeFor(copy) });
  try {
    database.prepare('VACUUM INTO ?').run(copy);
  } catch (error) {
    // VACUUM does not keep the extended result code.
    if (!(isError(error) && error.message.startsWith('no such collation'))) {
      throw error;
    }
    throw new TypeError(
      `cannot copy ${source}: ${error.message}. Node.js cannot define collations: import the file with \`from\` ` +
        'and an extension that defines it, or first remove it from the tables and indexes that use it',
      { cause: error },
    );
  }
}
