/** Reads the log, the snapshots and the on-disk state of a data directory. Corruption is reported, and reading continues. */
import { join } from 'node:path';
import { listSnapshotFiles } from '../adapters/storage/snapshots/snapshot-directory.ts';
import { openSnapshotFile, readChecked } from '../adapters/storage/snapshots/snapshot-file.ts';
import { segmentName } from '../adapters/storage/wal/log-format.ts';
import type { LogView, ScannedRecord } from '../adapters/storage/wal/log-view.ts';
import { isMissing, storageFailure } from '../adapters/system/file-io.ts';
import { systemFileSystem } from '../adapters/system/system-file-system.ts';
import { CorruptionError, StorageError } from '../base/errors.ts';
import type { StoreIdentity } from '../base/ports/log-store.ts';
import type { StoredSnapshot } from '../base/ports/snapshot-store.ts';
import type { AppliedState } from '../base/ports/state-machine.ts';
import { isError } from '../base/realm.ts';
import { checkStoreOwner } from '../base/storage/store-identity.ts';
import { decodeRecord } from '../codec/record.ts';
import type { Entry } from '../core/entry.ts';
import type { LogIndex } from '../core/ids.ts';
import type { OpenStateReader, ProgressTracker, StateReader } from './progress.ts';

/** Something that a check of a data directory found. */
export interface StorageIssue {
  /**
   * - `corruption`: stored data is missing, has changed, or contradicts other data.
   * - `note`: a condition that a node handles by itself, but that an operator may want to know about.
   */
  readonly severity: 'corruption' | 'note';
  /** The path of the affected file or directory. */
  readonly file: string;
  /** The first affected entry; `null` if the issue is not about entries. */
  readonly index: LogIndex | null;
  /** A description for people. */
  readonly problem: string;
}

export type OnIssue = (issue: StorageIssue) => void;

/** A snapshot file whose header, trailer and size are valid. */
export interface SnapshotStatus {
  readonly path: string;
  readonly snapshot: StoredSnapshot;
}

export interface StateStatus {
  /** The directory of the database. */
  readonly path: string;
  /** The applied state on disk. A running node may have applied more in memory. */
  readonly applied: AppliedState;
}

/**
 * The maximum number of attempts to list the snapshots. An attempt fails if a running node removes a file meanwhile.
 */
const LIST_ATTEMPTS_MAX = 10;

/** `LmdbStateMachine` stores its current state in the subdirectory with the highest number. */
const STATE_NAME = /^state-(\d{1,15})$/;

export function isCorruption({ severity }: StorageIssue): boolean {
  return severity === 'corruption';
}

export function formatIssue({ file, index, problem }: StorageIssue): string {
  return index === null ? `${file}: ${problem}` : `${file}, index ${index}: ${problem}`;
}

interface WalkOptions {
  readonly view: LogView;
  readonly fromIndex: LogIndex;
  /** Exclusive. Default: the end of the log. */
  readonly toIndex?: LogIndex;
  readonly progress: ProgressTracker;
  /** Called in index order. Corrupt and missing entries are skipped. */
  readonly onEntry: (entry: Entry, record: Uint8Array) => void;
  readonly onIssue: OnIssue;
}

/** Reads and checks the entries that overlap a range of the log. */
export async function walkLog(options: WalkOptions): Promise<void> {
  const { view, fromIndex, toIndex = Number.MAX_SAFE_INTEGER, progress, onEntry, onIssue } = options;
  for await (const records of view.from(fromIndex)) {
    for (const record of records) {
      if (record.index >= toIndex) {
        return;
      }
      const decoded = decodeScanned(record, toIndex);
      if (typeof decoded === 'string') {
        onIssue({ severity: 'corruption', file: view.directory, index: record.index, problem: decoded });
      } else {
        onEntry(decoded.entry, decoded.bytes);
      }
      const count = Math.min(record.toIndex, toIndex) - Math.max(record.index, fromIndex);
      await progress.advance(count, record.type === 'record' ? record.bytes.byteLength : 0);
    }
  }
}

/** Returns the entry, or a description of the corruption. */
export function decodeScanned(record: ScannedRecord, toIndex: LogIndex): { entry: Entry; bytes: Uint8Array } | string {
  if (record.type === 'corrupt') {
    const [first, last] = [record.index, Math.min(record.toIndex, toIndex) - 1];
    const lost = last === first ? `entry ${first}` : `entries ${first} to ${last}`;
    return `${record.problem}; lost: ${lost}`;
  }
  try {
    return { entry: decodeRecord(record.bytes, 0).entry, bytes: record.bytes };
  } catch (error) {
    return `${segmentName(record.position.segment)}, byte ${record.position.offset}: ${messageOf(error)}`;
  }
}

export interface SnapshotListing {
  /** The usable snapshots, newest first. */
  readonly snapshots: readonly SnapshotStatus[];
  /** The paths of the files with a corrupt header or trailer. */
  readonly corruptPaths: readonly string[];
}

/** Lists the snapshot files without reading their contents, and reports those that are not usable. */
export async function listSnapshots(
  directory: string,
  identity: StoreIdentity,
  onIssue: OnIssue,
): Promise<SnapshotListing> {
  const { snapshots, corrupt, unfinished } = await listFiles(directory);
  const corruptPaths: string[] = [];
  for (const { path, problem } of corrupt) {
    if (path.endsWith('.damaged')) {
      onIssue({ severity: 'note', file: path, index: null, problem: 'a corrupt snapshot that the node has set aside' });
    } else {
      corruptPaths.push(path);
      onIssue({ severity: 'corruption', file: path, index: null, problem });
    }
  }
  for (const path of unfinished) {
    onIssue({ severity: 'note', file: path, index: null, problem: 'an unfinished snapshot; it is not used' });
  }
  const owned: SnapshotStatus[] = [];
  for (const file of snapshots) {
    const isOwned = checkOwnership(identity, file, onIssue);
    if (isOwned) {
      owned.push({ path: file.path, snapshot: file.snapshot });
    }
  }
  return { snapshots: owned.toReversed(), corruptPaths };
}

async function listFiles(directory: string): ReturnType<typeof listSnapshotFiles> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await listSnapshotFiles(directory);
    } catch (error) {
      if (!isMissing(error) || attempt === LIST_ATTEMPTS_MAX) {
        throw error;
      }
      if ((await listDirectory(directory)) === null) {
        return { snapshots: [], corrupt: [], unfinished: [] };
      }
    }
  }
}

/**
 * Yields the contents of a snapshot file.
 * @throws CorruptionError if a checksum does not match
 */
export async function* readSnapshot(path: string, progress: ProgressTracker): AsyncGenerator<Uint8Array, void> {
  const opened = await openSnapshotFile(systemFileSystem, path);
  const { sizeBytes } = opened.snapshot;
  const file = await systemFileSystem.openForReading(path);
  try {
    progress.begin('snapshot', sizeBytes, 'bytes');
    for await (const chunk of readChecked({ ...opened, file, sizeBytes }, opened.snapshot)) {
      yield chunk;
      await progress.advance(chunk.byteLength, chunk.byteLength);
    }
    progress.end();
  } finally {
    await file.close();
  }
}

/** Reads every byte of a snapshot. Returns false, after reporting the issue, if it is corrupt. */
export async function verifySnapshot(path: string, progress: ProgressTracker, onIssue: OnIssue): Promise<boolean> {
  const result = await catchCorruption(path, onIssue, async () => {
    for await (const _chunk of readSnapshot(path, progress)) {
      // Reading a chunk verifies it.
    }
    return true;
  });
  return result !== null;
}

/** Returns the path of the current state of an `LmdbStateMachine`; `null` if there is none. */
async function findState(directory: string): Promise<string | null> {
  const names = (await listDirectory(directory)) ?? [];
  const numbers = names.map((name) => Number(STATE_NAME.exec(name)?.[1] ?? 0));
  const newest = Math.max(0, ...numbers);
  return newest === 0 ? null : join(directory, `state-${newest}`);
}

interface StateOptions {
  readonly isInUse: boolean;
  readonly openStateReader: OpenStateReader | undefined;
  readonly onIssue: OnIssue;
}

/** Reads the position of the on-disk state. Returns `null` if there is none, or after reporting that it is not usable. */
export async function readState(
  directory: string,
  identity: StoreIdentity,
  options: StateOptions,
): Promise<StateStatus | null> {
  const path = await findState(directory);
  if (path === null) {
    return null;
  }
  return await withStateReader(path, options, async ({ owner, applied }) => {
    const isOwned = checkOwnership(identity, { path, owner }, options.onIssue);
    return isOwned ? { path, applied } : null;
  });
}

/** Reads every row of a state, and returns the number of rows that could be read. */
export async function verifyState(path: string, progress: ProgressTracker, options: StateOptions): Promise<number> {
  let count = 0;
  await withStateReader(path, options, async (reader) => {
    for (const bytes of reader.rowBytes()) {
      count += 1;
      await progress.advance(0, bytes);
    }
  });
  return count;
}

async function withStateReader<T>(
  path: string,
  { isInUse, openStateReader, onIssue }: StateOptions,
  read: (reader: StateReader) => Promise<T>,
): Promise<T | null> {
  // The state may have entries that the log lacks, so ignoring it could lead to a recovery that loses them.
  if (openStateReader === undefined) {
    throw new StorageError(`cannot read the LMDB state in ${path}: pass openStateReader from zlayer-consensus-lmdb`);
  }
  return await catchCorruption(path, onIssue, async () => {
    const reader = await openStateReader(path, { isInUse });
    try {
      return await read(reader);
    } finally {
      await reader.close();
    }
  });
}

/** Returns `null` if the directory does not exist. */
export async function listDirectory(path: string): Promise<readonly string[] | null> {
  try {
    return await systemFileSystem.list(path);
  } catch (error) {
    const code = isError(error) && 'code' in error ? error.code : null;
    if (code === 'ENOENT' || code === 'ENOTDIR') {
      return null;
    }
    throw storageFailure('list the directory', path, error);
  }
}

/** Returns false, after reporting the issue, if the file belongs to another log. A node would not start with it. */
function checkOwnership(
  identity: StoreIdentity,
  { path, owner }: { path: string; owner: string },
  onIssue: OnIssue,
): boolean {
  try {
    checkStoreOwner(owner, identity, path);
    return true;
  } catch (error) {
    onIssue({ severity: 'corruption', file: path, index: null, problem: messageOf(error) });
    return false;
  }
}

/** Turns a `CorruptionError` from `read` into an issue, and returns `null` in that case. */
export async function catchCorruption<T>(file: string, onIssue: OnIssue, read: () => Promise<T>): Promise<T | null> {
  try {
    return await read();
  } catch (error) {
    if (!(error instanceof CorruptionError)) {
      throw error;
    }
    onIssue({ severity: 'corruption', file, index: null, problem: error.message });
    return null;
  }
}

function messageOf(error: unknown): string {
  return isError(error) ? error.message : String(error);
}
