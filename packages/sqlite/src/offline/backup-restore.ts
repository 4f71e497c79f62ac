/** The `backup` and `restore` commands. They must not run in the process of a node. */

import { createHash } from 'node:crypto';
import { createReadStream, existsSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { CorruptionError } from 'zlayer-consensus';
import { fileModeFor, lockDirectory } from 'zlayer-consensus/toolkit';
import { encodeCopyEnd } from '../file/copy-format.ts';
import { syncDirectoryOf, writeBackup } from '../file/database-file.ts';
import { PageChecksums } from '../file/page-checksums.ts';
import { markRestored, RESTORED_NAME, UNFINISHED_NAME } from '../import/restored-file.ts';
import { DatabaseSync } from '../system/node-sqlite.ts';
import { FileView } from './inspect-file.ts';

const CHUNK_PAGES = 256;

/**
 * Atomically writes a point-in-time copy of a node's file. The node keeps running, but cannot checkpoint meanwhile.
 * @throws CorruptionError if the file is damaged
 */
export async function backupFile(source: string, path: string): Promise<void> {
  if (existsSync(path)) {
    throw new TypeError(`${path} already exists: remove it, or choose another path`);
  }
  const file = new FileView(source);
  try {
    await writeBackup(path, readChunks(file, source));
  } finally {
    file.close();
  }
}

/**
 * Atomically places a copy of any SQLite database where `openDatabase` will import it. The directory must be missing or
 * empty, except for the leftovers of an interrupted restore.
 * @throws StorageError if a node or another restore has locked the directory
 */
export async function restoreFile(source: string, directory: string): Promise<void> {
  const lock = await lockDirectory(directory);
  try {
    await restoreLocked(source, directory);
  } finally {
    await lock.release();
  }
}

async function restoreLocked(source: string, directory: string): Promise<void> {
  // The directory may be the root of a mounted volume.
  const names = readdirSync(directory).filter((name) => name !== 'lost+found' && !name.startsWith('lock.'));
  if (names.some((name) => !name.startsWith(UNFINISHED_NAME))) {
    throw new TypeError(`${directory} is not empty: restore into a new directory`);
  }
  const copy = join(directory, UNFINISHED_NAME);
  const database = new DatabaseSync(source, { readOnly: true });
  try {
    for (const name of names) {
      rmSync(join(directory, name));
    }
    // SQLite would create the file readable by all users.
    writeFileSync(copy, '', { flag: 'wx', mode: fileModeFor(copy) });
    database.prepare('VACUUM INTO ?').run(copy);
  } finally {
    database.close();
  }
  const hash = createHash('sha256');
  for (const path of [source, `${source}-wal`].filter(existsSync)) {
    await createReadStream(path).forEach((chunk) => void hash.update(chunk));
  }
  markRestored(copy, hash.digest('hex'));
  renameSync(copy, join(directory, RESTORED_NAME));
  syncDirectoryOf(copy);
}

async function* readChunks(file: FileView, source: string): AsyncIterable<Uint8Array> {
  const [checksums, { pageCount }] = [new PageChecksums(), file];
  for (let first = 1; first <= pageCount; first += CHUNK_PAGES) {
    const length = Math.min(CHUNK_PAGES, pageCount - first + 1);
    const pages = Array.from({ length }, (_, index) => file.readPage(first + index));
    checksums.update({ pages, pageCount });
    yield Buffer.concat(pages.map(({ bytes }) => bytes));
  }
  const damage = file.findDamage(checksums);
  if (damage !== null) {
    throw new CorruptionError(`cannot back up ${source}: ${damage}; use the database of another node`);
  }
  yield encodeCopyEnd(checksums.checksum);
}
