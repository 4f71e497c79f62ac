/** `inspectStorage` and `verifyStorage`: read-only reports on a data directory. */

import { LogView } from '../adapters/storage/wal/log-view.ts';
import { isDirectoryInUse } from '../adapters/system/directory-lock.ts';
import { isMissing } from '../adapters/system/file-io.ts';
import { StorageError } from '../base/errors.ts';
import type { StoreIdentity } from '../base/ports/log-store.ts';
import type { RecoveryPlan } from '../base/storage/recovery-plan.ts';
import { COUNT, checkOptions, required, STRING } from '../base/validation.ts';
import { BATCH_HEADER_BYTES, REQUEST_PREFIX_BYTES, requestsOf } from '../codec/batch.ts';
import { requestIn, withoutSecret } from '../codec/session-bytes.ts';
import type { Entry, EntryKind } from '../core/entry.ts';
import type { HardState } from '../core/hard-state.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import type { Membership, StoredMembership } from '../core/membership/membership.ts';
import { type RecoveryNote, readRecoveryNote } from './new-cluster.ts';
import { OFFLINE_OPTIONS, type OfflineOptions, ProgressTracker } from './progress.ts';
import {
  analyze,
  catalogueMark,
  findOwningPackage,
  findStorage,
  listIssues,
  readStorage,
  type StorageScan,
  scanStorage,
} from './scan.ts';
import {
  catchCorruption,
  isCorruption,
  type OnIssue,
  type SnapshotStatus,
  type StorageIssue,
  verifySnapshot,
  verifyState,
  walkLog,
} from './scan-files.ts';

/** The options of `inspectStorage`. */
export interface InspectOptions extends OfflineOptions {
  /** The node's data directory. */
  readonly directory: string;
  /** The first entry to return. Default: `limit` entries before `toIndex`. */
  readonly fromIndex?: LogIndex | undefined;
  /** The end of the range of entries, exclusive. Default: the end of the log. */
  readonly toIndex?: LogIndex | undefined;
  /** The maximum number of entries to return. Default: 10. */
  readonly limit?: number | undefined;
}

/** One index of the log, as `inspectStorage` returns it. Each request of a batch is listed separately. */
export interface InspectedEntry {
  readonly logId: LogId;
  readonly kind: EntryKind;
  /** The leader's timestamp, in milliseconds since 1970. */
  readonly timeMs: number;
  /**
   * The size of the encoded entry. If the entry has several requests, this is the part that belongs to this request.
   */
  readonly sizeBytes: number;
  /** The encoded request of a `normal` entry. The library's own requests start with their type. */
  readonly payload: Uint8Array;
  /** Set for membership entries. */
  readonly membership: Membership | null;
}

/** The bounds of a log. */
export interface LogStatus {
  readonly path: string;
  /** The index of the first entry; `lastLogId.index + 1` if the log is empty. */
  readonly firstIndex: LogIndex;
  readonly lastLogId: LogId;
  /** The last entry that the next start keeps. It differs from `lastLogId` if a received snapshot replaces the log. */
  readonly end: LogId;
  readonly lastPurged: LogId;
  /** The last saved commit position. A node does not save it with every commit. */
  readonly savedCommitted: LogId;
  /** The last entry that is known to be committed, according to the saved position, the snapshots and the state. */
  readonly committed: LogId;
}

/** The result of `inspectStorage`. */
export interface StorageReport {
  readonly directory: string;
  /**
   * Set for a host of groups. The report then describes only the host's catalogue (its list of groups), not the groups'
   * data.
   */
  readonly isCatalogue?: true;
  /** True if a node is running on the directory, so that the report may already be out of date. */
  readonly isInUse: boolean;
  readonly identity: StoreIdentity;
  readonly hardState: HardState;
  readonly log: LogStatus;
  /** Newest first. */
  readonly snapshots: readonly SnapshotStatus[];
  /** The last entry that the on-disk state has applied; `null` if there is no such state. */
  readonly stateApplied: LogId | null;
  /** The membership that the node uses, and the last one that is known to be committed. */
  readonly membership: { readonly effective: StoredMembership; readonly committed: StoredMembership };
  /** Set if the node's current cluster was created by `recoverQuorum`. */
  readonly recovery: RecoveryNote | null;
  /** The intact entries in the requested range. */
  readonly entries: readonly InspectedEntry[];
  /** The issues in what was read: `entries`, the log after the newest snapshot, and the snapshots' headers and trailers. */
  readonly issues: readonly StorageIssue[];
}

/** The options of `verifyStorage`. */
export interface VerifyOptions extends OfflineOptions {
  /** The node's data directory. */
  readonly directory: string;
}

/** The result of `verifyStorage`. */
export interface VerifyReport {
  readonly directory: string;
  /** True if a node is running on the directory, so that the report may already be out of date. */
  readonly isInUse: boolean;
  /** True if no issue is corruption. There may still be notes. */
  readonly isIntact: boolean;
  readonly issues: readonly StorageIssue[];
  /**
   * The steps with which a node would start on the directory. It is `null` if a node is already running, if the log or the
   * state is corrupt, or if a file belongs to another node.
   */
  readonly nextStart: StartPlan | null;
  /** The number of intact entries. */
  readonly entryCount: number;
  /** The number of intact snapshots. */
  readonly snapshotCount: number;
  /** The number of rows in the on-disk state; `null` if there is no such state. */
  readonly stateRowCount: number | null;
}

/** The steps with which a node starts: it restores a snapshot if necessary, and then follows the `RecoveryPlan`. */
export interface StartPlan extends RecoveryPlan {
  /** The path of the snapshot that is restored first; `null` if none is needed. */
  readonly snapshotToRestore: string | null;
}

const DEFAULT_LIMIT = 10;

/**
 * Describes a data directory and returns a range of its entries. It changes nothing and takes no lock; if a node is running
 * on the directory, the result is a point-in-time view.
 * @throws StorageError if the directory is not a data directory, or cannot be read
 * @throws CorruptionError if the log cannot be opened at all
 */
export async function inspectStorage(options: InspectOptions): Promise<StorageReport> {
  checkOptions('inspectStorage', options, {
    ...OFFLINE_OPTIONS,
    directory: required(STRING),
    fromIndex: COUNT,
    toIndex: COUNT,
    limit: COUNT,
  });
  const paths = await findStorage(options.directory);
  const isInUse = await isDirectoryInUse(paths.directory);
  return await LogView.use(paths.log, isInUse, async (view) => {
    const scan = await scanStorage({ paths, view }, options);
    const { identity, hardState, lastPurged, savedCommitted, committed, end, snapshots, state, membership } = scan;
    const { entries, issues } = await readEntries(view, scan, options);
    // The two reads of the log can overlap, and then report the same issue.
    const unique = new Map([...listIssues(scan), ...issues].map((issue) => [JSON.stringify(issue), issue]));
    const { lastLogId } = scan.log;
    return {
      directory: paths.directory,
      ...(await catalogueMark(paths)),
      isInUse,
      identity,
      hardState,
      log: { path: paths.log, firstIndex: lastPurged.index + 1, lastLogId, end, lastPurged, savedCommitted, committed },
      snapshots,
      stateApplied: state?.applied.lastApplied ?? null,
      membership,
      recovery: await readRecoveryNote(paths.directory, identity),
      entries,
      issues: [...unique.values()],
    };
  });
}

async function readEntries(
  view: LogView,
  { lastPurged, log }: StorageScan,
  options: InspectOptions,
): Promise<Pick<StorageReport, 'entries' | 'issues'>> {
  const { limit = DEFAULT_LIMIT, signal } = options;
  const endIndex = Math.min(options.toIndex ?? Number.MAX_SAFE_INTEGER, log.lastLogId.index + 1);
  const fromIndex = Math.max(lastPurged.index + 1, options.fromIndex ?? endIndex - limit);
  const toIndex = Math.min(endIndex, fromIndex + limit);
  const entries: InspectedEntry[] = [];
  const issues: StorageIssue[] = [];
  if (fromIndex < toIndex) {
    await walkLog({
      view,
      fromIndex,
      toIndex,
      progress: new ProgressTracker({ signal }),
      onEntry: (entry, record) => {
        const inspected = inspectEntry(entry, record.byteLength);
        const inRange = inspected.filter(({ logId }) => logId.index >= fromIndex && logId.index < toIndex);
        entries.push(...inRange);
      },
      onIssue: (issue) => issues.push(issue),
    });
  }
  return { entries, issues };
}

function inspectEntry({ logId, kind, count, timeMs, payload, membership }: Entry, sizeBytes: number): InspectedEntry[] {
  if (kind !== 'normal') {
    return [{ logId, kind, timeMs, sizeBytes, payload, membership }];
  }
  // The headers that the requests of an entry share are counted in the size of the first request.
  const headerBytes = sizeBytes - payload.byteLength + BATCH_HEADER_BYTES;
  return requestsOf(payload, count).map((request, position) => ({
    logId: { term: logId.term, index: logId.index + position },
    kind,
    timeMs,
    sizeBytes: (position === 0 ? headerBytes : 0) + REQUEST_PREFIX_BYTES + request.byteLength,
    payload: requestIn(request) ?? withoutSecret(request),
    membership,
  }));
}

/**
 * Reads every log entry, every snapshot and every row of an on-disk state, and checks them against their checksums. It then
 * checks them against each other with the same rules that a node applies when it starts. It changes nothing and takes no
 * lock, so it also works while a node is running on the directory.
 * @throws StorageError if the directory is not a data directory, belongs to a host of groups, or cannot be read
 * @throws CorruptionError if all files of the log are missing
 */
export async function verifyStorage(options: VerifyOptions): Promise<VerifyReport> {
  checkOptions('verifyStorage', options, { ...OFFLINE_OPTIONS, directory: required(STRING) });
  const paths = await findStorage(options.directory);
  if ((await findOwningPackage(paths)) === 'groups') {
    throw new StorageError(
      `${paths.directory} belongs to a host, whose scrub verifies its groups: run \`zlayer-consensus groups status\`, or verify the result of \`groups backup\`. \`inspect\` checks its catalogue`,
    );
  }
  const { directory } = paths;
  const isInUse = await isDirectoryInUse(directory);
  const found: StorageIssue[] = [];
  const onIssue: OnIssue = (issue) => void found.push(issue);
  // The view is closed before the snapshots are read, which can take long.
  const content = await catchCorruption(paths.log, onIssue, () =>
    LogView.use(paths.log, isInUse, (view) => readStorage({ paths, view, fromIndex: 1 }, options)),
  );
  if (content === null) {
    const counts = { entryCount: 0, snapshotCount: 0, stateRowCount: null };
    return { directory, isInUse, isIntact: false, issues: found, nextStart: null, ...counts };
  }
  const progress = new ProgressTracker(options);
  const snapshots = await verifySnapshots(content.snapshots, progress, onIssue);
  // `readStorage` has already checked the pages of the LMDB file. Passing `isInUse: true` skips a second check.
  const stateOptions = { isInUse: true, openStateReader: options.openStateReader, onIssue };
  const stateRowCount = content.state === null ? null : await verifyState(content.state.path, progress, stateOptions);
  const scan = analyze({ ...content, snapshots, fileIssues: [...content.fileIssues, ...found] });
  const issues = listIssues(scan);
  // Report the next start only if all corrupt files are snapshots. A start sets corrupt snapshots aside, and the plan
  // takes that into account. The plan cannot predict the effect of other corrupt files.
  const snapshotPaths = [...content.corruptSnapshotPaths, ...content.snapshots.map(({ path }) => path)];
  const isCovered = scan.fileIssues.filter(isCorruption).every(({ file }) => snapshotPaths.includes(file));
  return {
    directory,
    isInUse,
    isIntact: !issues.some(isCorruption),
    issues,
    nextStart: isCovered && !isInUse ? { snapshotToRestore: scan.snapshotToRestore?.path ?? null, ...scan.plan } : null,
    entryCount: content.log.entryCount,
    snapshotCount: snapshots.length,
    stateRowCount,
  };
}

/**
 * Returns the snapshots that are not corrupt. A snapshot that a running node has removed in the meantime does not count
 * as corrupt.
 */
async function verifySnapshots(
  snapshots: readonly SnapshotStatus[],
  progress: ProgressTracker,
  onIssue: OnIssue,
): Promise<readonly SnapshotStatus[]> {
  const intact: SnapshotStatus[] = [];
  for (const status of snapshots) {
    const isIntact = await verifySnapshot(status.path, progress, onIssue).catch((error: unknown) => {
      if (isMissing(error)) {
        return true;
      }
      throw error;
    });
    if (isIntact) {
      intact.push(status);
    }
  }
  return intact;
}
