/**
 * The files of a snapshot store's directory. Each snapshot has a number, the newest the greatest one:
 *
 * ```text
 *   0000000000000007.unfinished          being written, or to be resumed
 *   0000000000000006.snapshot            complete
 *   0000000000000005.snapshot.damaged    was complete; set aside for somebody to look at
 * ```
 *
 * Anything else in the directory is left alone.
 */
import { join } from 'node:path';
import type { FileSystem } from '../../ports/file-system.ts';
import type { CorruptSnapshot, StoredSnapshot } from '../../ports/snapshot-store.ts';
import { systemFileSystem } from '../../system/system-file-system.ts';
import { checkedFileSystem } from '../file-io.ts';
import type { UnfinishedFileInfo } from './file-snapshot-writer.ts';
import { isCorruption, openSnapshotFile, readChecked, readHeader, type SnapshotFile } from './snapshot-file.ts';

type FileKind = 'unfinished' | 'snapshot' | 'damaged';

interface FileName {
  readonly name: string;
  readonly kind: FileKind;
  readonly sequence: number;
}

const SUFFIXES: Readonly<Record<FileKind, string>> = {
  unfinished: '.unfinished',
  snapshot: '.snapshot',
  damaged: '.snapshot.damaged',
};

const KINDS = ['unfinished', 'snapshot', 'damaged'] as const;
const DIGITS = 16;

export function fileName(kind: FileKind, sequence: number): string {
  return `${String(sequence).padStart(DIGITS, '0')}${SUFFIXES[kind]}`;
}

/** The store's own files among these names, oldest first. */
function findFileNames(names: readonly string[]): readonly FileName[] {
  return names.flatMap((name) => parse(name) ?? []).sort((a, b) => a.sequence - b.sequence);
}

function parse(name: string): FileName | null {
  const sequence = Number(/^\d{16}(?=\.)/.exec(name)?.[0]);
  const kind = KINDS.find((each) => fileName(each, sequence) === name);
  return kind === undefined || !Number.isSafeInteger(sequence) ? null : { name, kind, sequence };
}

/** A complete snapshot in its file. */
export interface SnapshotFileInfo {
  readonly path: string;
  readonly snapshot: StoredSnapshot;
}

export interface ListedSnapshotFile extends SnapshotFileInfo {
  /** Names the log store that it is retained for. */
  readonly owner: string;
}

/** A file of which every byte was read. */
export interface VerifiedFile {
  readonly path: string;
  /** `null` if damage makes the description unreadable. */
  readonly snapshot: StoredSnapshot | null;
  /** What is wrong and where; `null` when all of it is intact. */
  readonly problem: string | null;
}

/** The files of a snapshot store, oldest first. */
export interface SnapshotFiles {
  /** Header, end and size are right; blocks were not read. */
  readonly snapshots: readonly ListedSnapshotFile[];
  readonly damaged: readonly { readonly path: string; readonly problem: string }[];
  readonly unfinished: readonly string[];
}

/** @throws StorageError when the directory or a file can't be read, or is of a newer release */
export async function listSnapshotFiles(
  directory: string,
  fileSystem: FileSystem = systemFileSystem,
): Promise<SnapshotFiles> {
  const state = await readDirectory(checkedFileSystem(fileSystem), directory);
  const unfinished = state.unfinished === null ? [] : [state.unfinished.path];
  return {
    snapshots: state.snapshots.map(({ file: { path, snapshot, header } }) => ({
      path,
      snapshot,
      owner: header.owner,
    })),
    damaged: state.damaged.map(({ location, problem }) => ({ path: location, problem })),
    unfinished: [...state.obsolete, ...unfinished],
  };
}

/**
 * Reads every byte of a complete snapshot file, whatever its name is.
 * @throws StorageError when it can't be read, or is of a newer release
 */
export async function verifySnapshotFile(
  path: string,
  fileSystem: FileSystem = systemFileSystem,
): Promise<VerifiedFile> {
  const files = checkedFileSystem(fileSystem);
  let snapshot: StoredSnapshot | null = null;
  const problem = await findProblem(async () => {
    const opened = await openSnapshotFile(files, path);
    snapshot = opened.snapshot;
    const file = await files.openForReading(path);
    try {
      await drain(readChecked({ ...opened, file, sizeBytes: snapshot.sizeBytes }, snapshot));
    } finally {
      await file.close();
    }
  });
  return { path, snapshot, problem };
}

/** The message of a CorruptionError, `null` when there is none. */
export async function findProblem(read: () => Promise<void>): Promise<string | null> {
  try {
    await read();
    return null;
  } catch (error) {
    if (isCorruption(error)) {
      return error.message;
    }
    throw error;
  }
}

/** Reads to the end. */
export async function drain(chunks: AsyncIterable<Uint8Array>): Promise<void> {
  const iterator = chunks[Symbol.asyncIterator]();
  while ((await iterator.next()).done !== true) {}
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
  /** The greatest number that was ever used, as far as it can be seen. */
  readonly lastSequence: number;
  /** Those whose header, trailer and size are right, oldest first. */
  readonly snapshots: readonly NumberedSnapshot[];
  /** Oldest first. */
  readonly damaged: readonly CorruptFile[];
  /** The newest unfinished one, if its header is intact. */
  readonly unfinished: UnfinishedFileInfo | null;
  /** Paths of other unfinished ones. */
  readonly obsolete: readonly string[];
}

/**
 * Looks at every file of the store, and changes nothing.
 * @throws StorageError when one can't be read, or is of another release
 */
export async function readDirectory(fileSystem: FileSystem, directory: string): Promise<DirectoryState> {
  const names = findFileNames(await fileSystem.list(directory));
  const snapshots: NumberedSnapshot[] = [];
  const damaged: CorruptFile[] = [];
  for (const { name, kind, sequence } of names) {
    const path = join(directory, name);
    if (kind === 'damaged') {
      damaged.push({ sequence, location: path, problem: 'set aside by an earlier run', isQuarantined: true });
    } else if (kind === 'snapshot') {
      const found = await orCorruptionMessage(() => openSnapshotFile(fileSystem, path));
      if (typeof found === 'string') {
        damaged.push({ sequence, location: path, problem: found, isQuarantined: false });
      } else {
        snapshots.push({ sequence, file: found });
      }
    }
  }
  const unfinished = names.filter(({ kind }) => kind === 'unfinished');
  const place = await readUnfinishedInfo(fileSystem, directory, unfinished.at(-1));
  const obsolete = unfinished.map(({ name }) => join(directory, name)).filter((path) => path !== place?.path);
  return { lastSequence: names.at(-1)?.sequence ?? 0, snapshots, damaged, unfinished: place, obsolete };
}

async function readUnfinishedInfo(
  fileSystem: FileSystem,
  directory: string,
  newest: FileName | undefined,
): Promise<UnfinishedFileInfo | null> {
  if (newest === undefined) {
    return null;
  }
  const path = join(directory, newest.name);
  const file = await fileSystem.openForReading(path);
  try {
    const header = await orCorruptionMessage(() => readHeader(file, path));
    return typeof header === 'string' ? null : { path, sequence: newest.sequence, header };
  } finally {
    await file.close();
  }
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
