/**
 * Names, lists and verifies the files in a snapshot directory. Each snapshot has a sequence number, and the newest has
 * the highest:
 *
 * ```text
 *   0000000000000007.unfinished          being written; removed at the next start
 *   0000000000000006.snapshot            complete
 *   0000000000000005.snapshot.damaged    corrupt; quarantined for the operator to inspect
 * ```
 *
 * Other files in the directory, such as the checksum, the verdict and backups, are ignored.
 */

import { join } from 'node:path';
import type { FileSystem } from '../../../base/ports/file-system.ts';
import type { CorruptSnapshot, StoredSnapshot } from '../../../base/ports/snapshot-store.ts';
import { checkedFileSystem } from '../../system/file-io.ts';
import { systemFileSystem } from '../../system/system-file-system.ts';
import { EARLIER_SNAPSHOT_FILE } from './earlier-snapshot.ts';
import { isCorruption, openSnapshotFile, readChecked, type SnapshotFile } from './snapshot-file.ts';

type FileKind = 'unfinished' | 'snapshot' | 'quarantined';

interface FileName {
  readonly name: string;
  readonly kind: FileKind;
  readonly sequence: number;
}

const SUFFIXES: Readonly<Record<FileKind, string>> = {
  unfinished: '.unfinished',
  snapshot: '.snapshot',
  quarantined: '.snapshot.damaged',
};

const KINDS = ['unfinished', 'snapshot', 'quarantined'] as const;
const DIGITS = 16;

export function fileName(kind: FileKind, sequence: number): string {
  return `${String(sequence).padStart(DIGITS, '0')}${SUFFIXES[kind]}`;
}

/** Returns the snapshot files in a directory listing, oldest first. */
function findFileNames(names: readonly string[]): readonly FileName[] {
  return names.flatMap((name) => parse(name) ?? []).sort((a, b) => a.sequence - b.sequence);
}

function parse(name: string): FileName | null {
  const sequence = Number(/^\d{16}(?=\.)/.exec(name)?.[0]);
  const kind = KINDS.find((each) => fileName(each, sequence) === name);
  return kind === undefined || !Number.isSafeInteger(sequence) ? null : { name, kind, sequence };
}

/** A complete snapshot and the path of its file. */
export interface SnapshotFileInfo {
  readonly path: string;
  readonly snapshot: StoredSnapshot;
}

/** A complete snapshot file, as returned by `listSnapshotFiles`. */
export interface ListedSnapshotFile extends SnapshotFileInfo {
  /** The name of the log store that the snapshot belongs to, or an empty string if none was recorded. */
  readonly owner: string;
}

/** The result of reading and checking every byte of a snapshot file. */
export interface VerifiedFile {
  readonly path: string;
  /** The snapshot's metadata, or `null` if the header or trailer is corrupt. */
  readonly snapshot: StoredSnapshot | null;
  /** A description of the corruption and its offset, or `null` if the file is intact. */
  readonly problem: string | null;
}

/** The files of a snapshot store, oldest first. */
export interface SnapshotFiles {
  /** The files with a valid header, trailer and size. Their blocks have not been checked. */
  readonly snapshots: readonly ListedSnapshotFile[];
  /** The files with an invalid header, trailer or size, and the files that were quarantined earlier. */
  readonly corrupt: readonly { readonly path: string; readonly problem: string }[];
  /** The paths of the files that were not completely written. */
  readonly unfinished: readonly string[];
}

/**
 * Lists the files in a snapshot directory without modifying them. Intended for tools, on a stopped node.
 * @param directory The directory of a `FileSnapshotStore`.
 * @param fileSystem Default: the real file system.
 * @returns The complete, corrupt and unfinished files.
 * @throws StorageError (`STORAGE`) if the directory or a file cannot be read, or a file has an unsupported format
 * version
 */
export async function listSnapshotFiles(
  directory: string,
  fileSystem: FileSystem = systemFileSystem,
): Promise<SnapshotFiles> {
  const state = await readDirectory(checkedFileSystem(fileSystem), directory);
  return {
    snapshots: state.snapshots.map(({ file: { path, snapshot, header } }) => ({
      path,
      snapshot,
      owner: header.owner,
    })),
    corrupt: state.corrupt.map(({ location, problem }) => ({ path: location, problem })),
    unfinished: state.unfinished,
  };
}

/**
 * Reads and checks every byte of a complete snapshot file.
 * @param path The file, which may have any name.
 * @param fileSystem Default: the real file system.
 * @returns The result. Corruption is reported in `problem` and is not thrown.
 * @throws StorageError (`STORAGE`) if the file cannot be read, or has an unsupported format version
 */
export async function verifySnapshotFile(
  path: string,
  fileSystem: FileSystem = systemFileSystem,
): Promise<VerifiedFile> {
  const files = checkedFileSystem(fileSystem);
  let snapshot: StoredSnapshot | null = null;
  try {
    const opened = await openSnapshotFile(files, path);
    snapshot = opened.snapshot;
    const file = await files.openForReading(path);
    try {
      await drain(readChecked({ ...opened, file, sizeBytes: snapshot.sizeBytes }, snapshot));
    } finally {
      await file.close();
    }
    return { path, snapshot, problem: null };
  } catch (error) {
    if (isCorruption(error)) {
      return { path, snapshot, problem: error.message };
    }
    throw error;
  }
}

/** Reads all chunks and discards them. */
export async function drain(chunks: AsyncIterable<Uint8Array>): Promise<void> {
  for await (const _chunk of chunks) {
    // Reading a chunk verifies it.
  }
}

interface NumberedSnapshot {
  readonly sequence: number;
  readonly file: SnapshotFile;
}

interface CorruptFile extends CorruptSnapshot {
  readonly sequence: number;
  readonly isQuarantined: boolean;
}

export interface DirectoryState {
  /** The highest sequence number in the directory. */
  readonly lastSequence: number;
  /** The files with a valid header, trailer and size, oldest first. */
  readonly snapshots: readonly NumberedSnapshot[];
  /** The corrupt files, oldest first. */
  readonly corrupt: readonly CorruptFile[];
  /** The paths of the unfinished files. */
  readonly unfinished: readonly string[];
  readonly hasEarlierSnapshot: boolean;
}

/**
 * Scans a snapshot directory without modifying it.
 * @throws StorageError if a file cannot be read, or has an unsupported format version
 */
export async function readDirectory(fileSystem: FileSystem, directory: string): Promise<DirectoryState> {
  const listed = await fileSystem.list(directory);
  const names = findFileNames(listed);
  const snapshots: NumberedSnapshot[] = [];
  const corrupt: CorruptFile[] = [];
  for (const { name, kind, sequence } of names) {
    const path = join(directory, name);
    if (kind === 'quarantined') {
      corrupt.push({ sequence, location: path, problem: 'quarantined by an earlier run', isQuarantined: true });
    } else if (kind === 'snapshot') {
      const found = await orCorruptionMessage(() => openSnapshotFile(fileSystem, path));
      if (typeof found === 'string') {
        corrupt.push({ sequence, location: path, problem: found, isQuarantined: false });
      } else {
        snapshots.push({ sequence, file: found });
      }
    }
  }
  const unfinished = names.filter(({ kind }) => kind === 'unfinished').map(({ name }) => join(directory, name));
  const hasEarlierSnapshot = listed.includes(EARLIER_SNAPSHOT_FILE);
  return { lastSequence: names.at(-1)?.sequence ?? 0, snapshots, corrupt, unfinished, hasEarlierSnapshot };
}

/** Returns a CorruptionError's message instead of throwing it. */
async function orCorruptionMessage<T>(read: () => Promise<T>): Promise<T | string> {
  try {
    return await read();
  } catch (error) {
    if (isCorruption(error)) {
      return error.message;
    }
    throw error;
  }
}
