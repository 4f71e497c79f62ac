/**
 * Finds the folder in which SQLite creates its temporary files, such as the journal of a savepoint or a large sort. The
 * order of the candidates is SQLite's: https://sqlite.org/tempfiles.html, section 5.
 */
import { resolve } from 'node:path';
import { isWritable } from 'zlayer-consensus/toolkit';

/** SQLite reads the variables only once, so a later change of `process.env` has no effect on it. */
const CANDIDATES = [process.env['SQLITE_TMPDIR'], process.env['TMPDIR'], '/var/tmp', '/usr/tmp', '/tmp', '.'];

/** Returns null if the process can write to no such folder, as in many containers with a read-only root. */
export function findTemporaryFolder(): string | null {
  // With the suffix, the check fails for a file that is not a folder.
  const folder = CANDIDATES.find((path) => path && isWritable(`${path}/.`));
  return folder === undefined ? null : resolve(folder);
}
