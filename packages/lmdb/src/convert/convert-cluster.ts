/** Moves a stopped cluster from memory to LMDB, by writing a backup. It needs no node and opens no LMDB file. */

import { types } from 'node:util';
import type { Row as AppRow } from 'zlayer-consensus/extension';
import type { BackupContent, OfflineOptions } from 'zlayer-consensus/offline';
import type { SnapshotMeta } from 'zlayer-consensus/ports';
import {
  checkOptions,
  convertFinalState,
  describeValue,
  FUNCTION,
  type MemorySnapshot,
  type OptionRules,
  required,
  SIGNAL,
  STRING,
  SYNC_FUNCTION,
} from 'zlayer-consensus/toolkit';
import { RESERVED_TABLE_PREFIX, storedRowsOf } from '../app/library-tables.ts';
import { requestVersionIn, VERSION_RECORD } from '../app/request-version.ts';
import type { Row } from '../rows/sorted-changes.ts';
import { RECORDS, type RowKey, rowKey, type StateKey, splitRowKey, tablePrefix } from '../rows/state-key.ts';
import { encodeRowValue, type StateTable } from '../rows/state-transaction.ts';
import { encodeFrame, FRAME_BYTES, frameBytesOf, LMDB_STATE_CODEC_ID } from '../snapshots/snapshot-format.ts';
import { RowSorter } from './row-sorter.ts';

/** The options of `convertStoppedCluster`. */
export interface ConvertClusterOptions<State> extends Pick<OfflineOptions, 'signal' | 'onProgress'> {
  /**
   * The data directories of the stopped nodes, or copies that were made after all had stopped. Pass all that you have:
   * a majority of the voters is the minimum. They are only read.
   */
  readonly directories: readonly string[];
  /** The backup to write. It must not exist yet, but its parent directory must. */
  readonly file: string;
  /**
   * What the nodes ran, which the stored data does not show:
   *
   * - `app`: typed commands. Restore the backup for `tableBuilder` or `lmdbApp`.
   * - `apply`: an `apply` function. Restore the backup for `LmdbStateMachine`.
   * - `snapshot-parts`: an `apply` function with the option `snapshot`. `convert` receives an array of the parts.
   */
  readonly kind: 'app' | 'apply' | 'snapshot-parts';
  /**
   * Writes the state into tables. It runs once, and must be synchronous. The state has the shape of the cluster's active
   * version, and the rows must have the shape of that same version: only later migrations run on them.
   */
  readonly convert: (state: State, rows: TableWriter) => void;
}

/** Fills the tables of a new state. It is valid only during the call that it is passed to. See also `tableWriter`. */
export interface TableWriter {
  /** Returns the table with this non-empty name. Its rows cannot be read. */
  table<Key extends StateKey, Value>(name: string): Pick<StateTable<Key, Value>, 'put'>;
}

/** What `tableWriter` needs from a `TableWriter`. */
export interface DeclaredAccess {
  /** The active request version of the stopped cluster. */
  readonly version: number;
  /**
   * Reserves a table, which may be one of the library's, and returns a function that writes its rows.
   * @throws TypeError if the table has been opened before
   */
  claim(name: string): (key: RowKey, value: Uint8Array) => void;
}

/** The key under which a `TableWriter` has its `DeclaredAccess`. */
export const DECLARED_ACCESS: unique symbol = Symbol('declaredAccess');

/** The result of `convertStoppedCluster`. */
export interface ConvertClusterReport extends BackupContent {
  /** The number of rows of each table that has any. The names of the library's own tables start with `zlayer/`. */
  readonly rowCounts: ReadonlyMap<string, number>;
}

const OPTIONS: OptionRules<ConvertClusterOptions<unknown>> = {
  directories: true,
  file: required(STRING),
  kind: true,
  convert: required(SYNC_FUNCTION),
  signal: SIGNAL,
  onProgress: FUNCTION,
};

type Kind = ConvertClusterOptions<unknown>['kind'];

const KINDS: readonly Kind[] = ['app', 'apply', 'snapshot-parts'];

/**
 * Converts the state of a stopped cluster from memory to LMDB, and writes it as a backup for `restoreBackup`. The backup
 * has every request that could have been committed. Idempotency keys, timers, effects, dead letters, client sessions and
 * versions are carried over. If the call fails, it leaves no file. See docs/guide/moving-to-lmdb.md.
 *
 * The state is loaded into the heap, and the encoded rows are kept in memory outside of it.
 * @throws StorageError if a directory is in use or its state is fenced or split, if no snapshot has all requests that
 * could have been committed, if the directories show that one is an outdated copy or has another state, if a file cannot be read or written,
 * or if `file` exists
 * @throws IdentityError if the directories belong to different clusters
 * @throws MembershipError if too few of the voters' directories are given
 * @throws SnapshotError if the state is not in memory
 * @throws CorruptionError if a log or the newest snapshot is corrupt
 * @throws TypeError if an option is invalid, or `kind` contradicts the state
 * @throws the error of `convert`
 */
export async function convertStoppedCluster<State>(
  options: ConvertClusterOptions<State>,
): Promise<ConvertClusterReport> {
  checkConvertOptions(options);
  const { directories, file, signal, onProgress } = options;
  const rowCounts = new Map<string, number>();
  const content = await convertFinalState({
    directories,
    file,
    signal,
    onProgress,
    codecId: LMDB_STATE_CODEC_ID,
    encode(snapshot) {
      const { sorter, checkNoLateRows } = collectRows(snapshot, options);
      const { rows, sizeBytes } = sorter.finish();
      function* chunks(): Generator<Uint8Array, void> {
        yield* framesOf(snapshot.meta, counted(rows, rowCounts));
        checkNoLateRows();
      }
      return { sizeBytes, chunks: chunks() };
    },
  });
  return { ...content, rowCounts };
}

function checkConvertOptions<State>(options: ConvertClusterOptions<State>): void {
  checkOptions<object>('convertStoppedCluster', options, OPTIONS);
  const { directories, kind } = options;
  const isListOfPaths = Array.isArray(directories) && directories.every((path) => typeof path === 'string');
  if (!isListOfPaths || directories.length === 0) {
    throw new TypeError(
      `convertStoppedCluster: directories must be an array of one or more paths, not ${describeValue(directories)}`,
    );
  }
  if (!KINDS.includes(kind)) {
    throw new TypeError(
      `convertStoppedCluster: kind must be 'app' for typed commands, 'apply' or 'snapshot-parts', not ${describeValue(kind)}`,
    );
  }
}

interface CollectedRows {
  readonly sorter: RowSorter;
  /** @throws TypeError if `convert` has tried to write a row after it returned. The backup would lack that row. */
  readonly checkNoLateRows: () => void;
}

function collectRows<State>(snapshot: MemorySnapshot, { kind, convert }: ConvertClusterOptions<State>): CollectedRows {
  const { state, tables } = splitState(snapshot, kind);
  const sorter = new RowSorter();
  const version = requestVersionIn(new Map(snapshot.records).get(VERSION_RECORD));
  // Unchecked cast: the application declares the type of its state.
  const checkNoLateRows = runConvert((rows) => convert(state as State, rows), sorter, { kind, version });
  for (const [table, key, value] of storedRowsOf(tables)) {
    sorter.add(rowKey(tablePrefix(table), key), encodeRowValue(value));
  }
  for (const [name, bytes] of snapshot.records) {
    if (bytes !== null) {
      sorter.add(RECORDS + name, bytes);
    }
  }
  return { sorter, checkNoLateRows };
}

/** The application's own state, and the library's tables of timers, effects and idempotency keys. */
interface SplitState {
  readonly state: unknown;
  readonly tables: ReadonlyMap<string, ReadonlyMap<string, AppRow>>;
}

/** @throws TypeError if the snapshot cannot be of this kind */
function splitState({ isCustom, parts }: MemorySnapshot, kind: Kind): SplitState {
  if (isCustom && kind !== 'snapshot-parts') {
    throw new TypeError("the state was written by the option `snapshot`: pass kind 'snapshot-parts'");
  }
  if (!isCustom && kind === 'snapshot-parts') {
    throw new TypeError("the state was not written by the option `snapshot`: pass kind 'app' or 'apply'");
  }
  const [root] = parts;
  if (kind === 'apply' && hasLibraryRows(root)) {
    throw new TypeError(
      "the state has idempotency keys, timers or effects of typed commands, which would be lost: pass kind 'app'",
    );
  }
  if (kind !== 'app') {
    return { state: isCustom ? parts : root, tables: new Map() };
  }
  if (!canBeAppRoot(root)) {
    throw new TypeError("the state does not belong to typed commands: pass kind 'apply'");
  }
  return root;
}

function canBeAppRoot(root: unknown): root is SplitState {
  const { tables } = Object(root);
  const hasAppFields = types.isMap(tables) && Object.keys(Object(root)).sort().join() === 'state,tables';
  return hasAppFields && [...tables.values()].every((rows) => types.isMap(rows));
}

/** Every key, timer and effect has the library's field `$packed`. The shape of the root alone proves nothing. */
function hasLibraryRows(root: unknown): boolean {
  if (!canBeAppRoot(root)) {
    return false;
  }
  return [...root.tables.values()].some((rows) => {
    const [first] = rows.values();
    return typeof Object(first).$packed === 'string';
  });
}

/**
 * Calls `convert`, and returns `checkNoLateRows`.
 * @throws TypeError if `convert` returns a promise, or a new state instead of writing rows
 */
function runConvert(
  convert: (rows: TableWriter) => unknown,
  sorter: RowSorter,
  { kind, version }: { readonly kind: Kind; readonly version: number },
): () => void {
  let isOpen = true;
  let hasRows = false;
  let lateRowError: TypeError | null = null;
  const add = (key: RowKey, value: Uint8Array): void => {
    if (!isOpen) {
      lateRowError = new TypeError('convert has already returned: it must write all rows synchronously');
      throw lateRowError;
    }
    sorter.add(key, value);
    hasRows = true;
  };
  let returned: unknown;
  try {
    returned = convert(writerOf(add, kind, version));
  } finally {
    isOpen = false;
  }
  if (types.isPromise(returned)) {
    // The promise is never awaited, and an unhandled rejection would terminate the process.
    returned.catch(() => undefined);
    throw new TypeError('convert returned a promise: it must be synchronous');
  }
  const isEmptyList = Array.isArray(returned) && returned.length === 0;
  const hasReturnedValue = returned !== undefined && !isEmptyList;
  if (hasReturnedValue && !hasRows) {
    throw new TypeError('convert returned a value and wrote no rows: write them with rows.table(name).put(key, value)');
  }
  return () => {
    if (lateRowError !== null) {
      throw lateRowError;
    }
  };
}

function writerOf(add: (key: RowKey, value: Uint8Array) => void, kind: Kind, version: number): TableWriter {
  const opened = new Set<string>();
  const claimed = new Set<string>();
  const bypassError = (name: string): TypeError =>
    new TypeError(`the table '${name}' is declared: write it only with the result of one call of tableWriter`);
  const table: TableWriter['table'] = (name) => {
    if (typeof name !== 'string') {
      throw new TypeError(`a table name must be a string, not ${describeValue(name)}`);
    }
    const prefix = tablePrefix(name);
    if (kind === 'app' && name.startsWith(RESERVED_TABLE_PREFIX)) {
      throw new TypeError(`table names that start with '${RESERVED_TABLE_PREFIX}' are reserved: rename '${name}'`);
    }
    if (claimed.has(name)) {
      throw bypassError(name);
    }
    opened.add(name);
    return { put: (key, value) => add(rowKey(prefix, key), encodeRowValue(value)) };
  };
  const claim: DeclaredAccess['claim'] = (name) => {
    if (opened.has(name) || claimed.has(name)) {
      throw bypassError(name);
    }
    claimed.add(name);
    return add;
  };
  return Object.assign({ table }, { [DECLARED_ACCESS]: { version, claim } });
}

/** Passes rows through, and counts those of each table. */
function* counted(rows: Iterable<Row>, counts: Map<string, number>): Generator<Row, void> {
  for (const row of rows) {
    const { table } = splitRowKey(row[0]);
    if (table !== null) {
      counts.set(table, (counts.get(table) ?? 0) + 1);
    }
    yield row;
  }
}

function* framesOf({ lastLogId, lastTimeMs }: SnapshotMeta, sorted: Iterable<Row>): Generator<Uint8Array, void> {
  yield encodeFrame({ type: 'header', index: lastLogId.index, timeMs: lastTimeMs });
  let rows: Row[] = [];
  let sizeBytes = 0;
  let rowCount = 0;
  for (const row of sorted) {
    rows.push(row);
    sizeBytes += frameBytesOf(row);
    rowCount += 1;
    if (sizeBytes >= FRAME_BYTES) {
      yield encodeFrame({ type: 'rows', rows });
      rows = [];
      sizeBytes = 0;
    }
  }
  if (rows.length > 0) {
    yield encodeFrame({ type: 'rows', rows });
  }
  yield encodeFrame({ type: 'end', rowCount });
}
