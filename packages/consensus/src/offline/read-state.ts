/** Reads the state in a backup or a data directory, without the application's code. */

import { stat } from 'node:fs/promises';
import { decodeSnapshot, MEM_STATE_CODEC_ID } from '../adapters/storage/memory/state-format.ts';
import { openSnapshotFile } from '../adapters/storage/snapshots/snapshot-file.ts';
import { LogView } from '../adapters/storage/wal/log-view.ts';
import { isDirectoryInUse } from '../adapters/system/directory-lock.ts';
import { checkedFileSystem } from '../adapters/system/file-io.ts';
import { systemFileSystem } from '../adapters/system/system-file-system.ts';
import { CorruptionError, SnapshotError, StorageError } from '../base/errors.ts';
import { IN_PLACE_FORMAT } from '../base/ports/state-machine.ts';
import { Slices } from '../base/slices.ts';
import { systemClock, systemTimers } from '../base/system/system-ports.ts';
import { checkOptions, FUNCTION, required, STRING } from '../base/validation.ts';
import { openSnapshot } from '../codec/snapshot-records.ts';
import type { LogId } from '../core/ids.ts';
import { OFFLINE_OPTIONS, type OfflineOptions, ProgressTracker, type StoredRow } from './progress.ts';
import { findOwningPackage, findStorage, scanStorage } from './scan.ts';
import { formatIssue, isCorruption, readSnapshot } from './scan-files.ts';
import { rowsOfRecord, rowsOfStored, rowsOfValue, type StateRow } from './state-rows.ts';

/** The options of `readSnapshotRows`. */
export interface SnapshotRowsOptions {
  /** Required for the snapshot or backup of a state in LMDB: pass `decodeStoredRows` from `zlayer-consensus-lmdb`. */
  readonly decodeStoredRows?: ((chunks: AsyncIterable<Uint8Array>) => AsyncIterable<StoredRow>) | undefined;
}

/** The options of `inspectState`. */
export interface InspectStateOptions extends OfflineOptions, SnapshotRowsOptions {
  /** A backup file, or a node's data directory. */
  readonly path: string;
}

/** The result of `inspectState`. */
export interface InspectedState {
  /** The last entry that the state includes. */
  readonly position: LogId;
  /** True if the directory's log has entries after `position`. Applying them would need the application's code. */
  readonly hasLaterEntries: boolean;
  /** True if a node is running on the directory. The state is then that of its last snapshot. */
  readonly isInUse: boolean;
  /** The rows, in an order that depends only on the state. The files are read during the iteration. */
  readonly rows: AsyncIterable<StateRow>;
}

interface OpenedState extends InspectedState {
  /** Reads the rows again for each call. It is `null` unless the state is in LMDB. */
  readonly storedRows: (() => AsyncIterable<StoredRow>) | null;
}

const LMDB_FORMAT = 'zlayer-lmdb-state/1';
const IS_SQLITE =
  'the state is an SQLite database: write it to a file with `zlayer-sqlite backup`, and use `sqlite3` or `sqldiff`';

/**
 * Reads the state in a backup, or the latest state that a data directory has stored. It changes no data and takes no
 * lock. A state in LMDB is streamed, whereas an in-memory state is decoded as a whole. The iteration of the rows throws
 * the errors of `readSnapshotRows`, and a `CorruptionError` if a checksum does not match.
 * @throws StorageError if the path cannot be read, or the directory has no state yet, or belongs to replicated SQLite
 *   or to a host of groups
 * @throws CorruptionError if the directory's state or snapshot is corrupt
 */
export async function inspectState(options: InspectStateOptions): Promise<InspectedState> {
  checkOptions('inspectState', options, { ...OFFLINE_OPTIONS, path: required(STRING), decodeStoredRows: FUNCTION });
  const { storedRows: _, ...state } = await openState(options);
  return state;
}

/** Like `inspectState`, and also offers the undecoded rows. */
export async function openState(options: InspectStateOptions): Promise<OpenedState> {
  const stats = await stat(options.path).catch(() => null);
  if (stats?.isFile() === true) {
    return { ...(await inspectFile(options.path, options)), hasLaterEntries: false, isInUse: false };
  }
  const paths = await findStorage(options.path);
  const owner = await findOwningPackage(paths);
  if (owner === 'sqlite') {
    throw new StorageError(IS_SQLITE);
  }
  if (owner === 'groups') {
    throw new StorageError(
      `${paths.directory} belongs to a host: pass the result of \`zlayer-consensus groups backup\``,
    );
  }
  const isInUse = await isDirectoryInUse(paths.directory);
  const scan = await LogView.use(paths.log, isInUse, (view) => scanStorage({ paths, view }, options));
  const { snapshotToRestore, state, end, fileIssues } = scan;
  const corruption = fileIssues.find((issue) => isCorruption(issue) && issue.file !== paths.log);
  if (corruption !== undefined) {
    throw new CorruptionError(formatIssue(corruption));
  }
  if (snapshotToRestore !== null) {
    const found = await inspectFile(snapshotToRestore.path, options);
    return { ...found, hasLaterEntries: end.index > found.position.index, isInUse };
  }
  if (state === null) {
    const remedy = 'run `zlayer-consensus query` or `backup` while the node is running, or stop it gracefully';
    throw new StorageError(`${paths.directory} has no snapshot yet: ${remedy}`);
  }
  if (isInUse) {
    throw new StorageError(
      `a node is changing the state in ${paths.directory}: stop it, pass a backup, or use \`zlayer-consensus query\``,
    );
  }
  const position = state.applied.lastApplied;
  const storedRows = (): AsyncIterable<StoredRow> => readStoredRows(state.path, options);
  return { position, hasLaterEntries: end.index > position.index, isInUse, rows: decoded(storedRows()), storedRows };
}

/**
 * Yields the rows of a snapshot, such as one from `readBackupStates` of `zlayer-groups`.
 * @throws SnapshotError if the state is in SQLite or in a custom format, or the bytes are malformed
 */
export async function* readSnapshotRows(
  { codecId, chunks }: { readonly codecId: string; readonly chunks: AsyncIterable<Uint8Array> },
  { decodeStoredRows }: SnapshotRowsOptions = {},
): AsyncGenerator<StateRow, void> {
  if (codecId.endsWith(IN_PLACE_FORMAT) || codecId.includes('zlayer-sqlite/')) {
    throw new SnapshotError(IS_SQLITE);
  }
  if (!codecId.endsWith(MEM_STATE_CODEC_ID) && !codecId.endsWith(LMDB_FORMAT)) {
    throw customFormatError(`the format '${codecId}'`);
  }
  if (codecId.endsWith(MEM_STATE_CODEC_ID)) {
    const { records, rest } = await openSnapshot(codecId, chunks);
    const state = await decodeState(rest);
    yield* records.toSorted(([a], [b]) => (a < b ? -1 : 1)).flatMap(rowsOfRecord);
    yield* rowsOfValue(state);
    return;
  }
  if (decodeStoredRows === undefined) {
    throw new SnapshotError('cannot read a state from LMDB: pass decodeStoredRows from zlayer-consensus-lmdb');
  }
  const { rest } = await openSnapshot(codecId, chunks);
  yield* decoded(decodeStoredRows(rest));
}

async function* decoded(rows: AsyncIterable<StoredRow>): AsyncGenerator<StateRow, void> {
  for await (const row of rows) {
    yield* rowsOfStored(row);
  }
}

async function inspectFile(
  path: string,
  options: InspectStateOptions,
): Promise<Omit<OpenedState, 'hasLaterEntries' | 'isInUse'>> {
  const { snapshot } = await openSnapshotFile(checkedFileSystem(systemFileSystem), path);
  const { codecId, meta } = snapshot;
  const read = (): AsyncIterable<Uint8Array> => readSnapshot(path, new ProgressTracker(options));
  async function* storedRows(): AsyncGenerator<StoredRow, void> {
    const { rest } = await openSnapshot(codecId, read());
    yield* options.decodeStoredRows?.(rest) ?? [];
  }
  return {
    position: meta.lastLogId,
    rows: readSnapshotRows({ codecId, chunks: read() }, options),
    storedRows: codecId.endsWith(LMDB_FORMAT) ? storedRows : null,
  };
}

async function decodeState(chunks: AsyncIterable<Uint8Array>): Promise<unknown> {
  const parts: unknown[] = [];
  for await (const part of decodeSnapshot(chunks, new Slices(systemClock, systemTimers))) {
    const isHeader = parts.length === 0;
    parts.push(part);
    if (isHeader && Object(part)['kind'] === 'custom') {
      throw customFormatError("the format of the application's `snapshot` function");
    }
  }
  return parts[1];
}

async function* readStoredRows(path: string, options: InspectStateOptions): AsyncGenerator<StoredRow, void> {
  const progress = new ProgressTracker({ signal: options.signal });
  // The earlier scan would have failed without `openStateReader`. It has also checked the pages of the LMDB file, so
  // `isInUse: true` skips a second check.
  const reader = await options.openStateReader?.(path, { isInUse: true });
  try {
    for (const row of reader?.rows() ?? []) {
      yield row;
      await progress.advance(0, row.bytes.byteLength);
    }
  } finally {
    await reader?.close();
  }
}

function customFormatError(format: string): SnapshotError {
  const remedy = 'restore a backup on an isolated machine, and query it there';
  return new SnapshotError(`the state is in ${format}, which only the application can read: ${remedy}`);
}
