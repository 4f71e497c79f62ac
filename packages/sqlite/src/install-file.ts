/** Puts a copy of a node's file in the place of another one, or of none; or nothing at all. */
import { existsSync, renameSync, rmSync, statSync } from 'node:fs';
import { type FileHandle, open, rm } from 'node:fs/promises';
import { DatabaseSync } from 'node:sqlite';
import { SnapshotError } from 'zlayer-consensus';
import { HEADER_BYTES, readDatabaseBytes } from './database-file.ts';
import { ReplicaFileError } from './errors.ts';
import { syncDirectoryOf } from './sync-directory.ts';
import { drawId } from './system/random-id.ts';

/** One sync of a gigabyte would hold up those of the replicated log, and so all writes. */
const UNSYNCED_BYTES_MAX = 8 * 1024 * 1024;
/** Result codes of SQLite. */
const SQLITE_CORRUPT = 11;
const SQLITE_NOTADB = 26;

/** Both steps, for a path to which other calls and processes may write at the same time: the last one to end stays. */
export async function writeBackup(path: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
  const copy = `${copyOf(path)}-${drawId(8)}`;
  await writeCopy(path, chunks, copy);
  installCopy(path, copy);
}

/**
 * Writes the copy beside the node's file, which may be in use meanwhile. By default it has the same name each time, so
 * that crashes leave no more than one.
 * @throws SnapshotError when it is not a whole database
 */
export async function writeCopy(
  path: string,
  chunks: AsyncIterable<Uint8Array>,
  copy: string = copyOf(path),
): Promise<void> {
  const file = await open(copy, 'w+');
  try {
    let unsyncedBytes = 0;
    for await (const chunk of chunks) {
      await file.writeFile(chunk);
      unsyncedBytes += chunk.byteLength;
      if (unsyncedBytes >= UNSYNCED_BYTES_MAX) {
        await file.datasync();
        unsyncedBytes = 0;
      }
    }
    await checkSize(file);
    await file.sync();
    // It may be the first to tell that the disk is full.
    await file.close();
  } catch (error) {
    await rm(copy, { force: true });
    throw error;
  } finally {
    await file.close();
  }
}

/**
 * Replaces the file by the copy that `writeCopy` made. The node's own file must be closed. Throws as `LOCKED` when another
 * process has it open: the log beside it would be taken for that of the copy. After a crash the file is either the old one
 * or the new one.
 */
export function installCopy(path: string, copy: string = copyOf(path)): void {
  try {
    endLog(path);
    renameSync(copy, path);
  } finally {
    rmSync(copy, { force: true });
  }
  syncDirectoryOf(path);
}

/** SQLite takes a file that was cut off for a smaller database, and finds out when it reads what is missing. */
async function checkSize(file: FileHandle): Promise<void> {
  const { size } = await file.stat();
  const { buffer } = await file.read(Buffer.alloc(HEADER_BYTES), 0, HEADER_BYTES, 0);
  const expected = readDatabaseBytes(buffer);
  if (expected === 0 || size < expected) {
    throw new SnapshotError(`a copy of a database has ${size} bytes, not the ${expected} that it should have at least`);
  }
}

function copyOf(path: string): string {
  return `${path}-copy`;
}

/** SQLite removes log and index when the last connection closes, and only then. A journal it plays back and removes. */
function endLog(path: string): void {
  // Opening makes a log, for which another process that replaces the file just then would be refused.
  if (existsSync(path) && (existsSync(`${path}-wal`) || existsSync(`${path}-journal`))) {
    const database = new DatabaseSync(path);
    try {
      database.prepare('SELECT count(*) FROM sqlite_schema').get();
    } catch (error) {
      // That may be why it is replaced. SQLite has opened the log all the same, unless that is empty.
      const code = Number(Object(error).errcode) % 256;
      if (code !== SQLITE_CORRUPT && code !== SQLITE_NOTADB) {
        throw error;
      }
      if (code === SQLITE_NOTADB && statSync(`${path}-wal`, { throwIfNoEntry: false })?.size === 0) {
        rmSync(`${path}-wal`, { force: true });
        rmSync(`${path}-shm`, { force: true });
      }
    } finally {
      database.close();
    }
  }
  if (existsSync(`${path}-wal`)) {
    throw new ReplicaFileError('LOCKED', `another process has ${path} open: end it, then replace the file again`);
  }
}
