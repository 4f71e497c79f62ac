/** Shows what is in a data directory. */

import { checkOptionNames } from '../base/option-names.ts';
import type { Entry, EntryKind } from '../core/entry.ts';
import type { HardState } from '../core/hard-state.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import type { Membership, StoredMembership } from '../core/membership/membership.ts';
import type { StoreIdentity } from '../ports/log-store.ts';
import { LogView } from '../storage/wal/log-view.ts';
import { isDirectoryInUse } from '../system/directory-lock.ts';
import type { StorageIssue } from './finding.ts';
import { type RecoveryNote, readRecoveryNote } from './recovery-note.ts';
import type { SnapshotStatus } from './snapshot-survey.ts';
import { findStorage } from './storage-paths.ts';
import { conclude, readStorage, type StorageSurvey } from './survey.ts';
import { walkLog } from './walk-log.ts';
import { type OfflineOptions, WORK_OPTIONS, Work } from './work.ts';

/** What to show. */
export interface InspectOptions extends OfflineOptions {
  /** As for `openDurableStorage`. */
  readonly directory: string;
  /** Entries to show: from this index on, ... */
  readonly fromIndex?: LogIndex | undefined;
  /** ... before this one, ... */
  readonly toIndex?: LogIndex | undefined;
  /** ... at most so many; without `fromIndex` the last ones. Default 10. */
  readonly limit?: number | undefined;
}

/** An entry of the log. */
export interface InspectedEntry {
  readonly logId: LogId;
  readonly kind: EntryKind;
  readonly timeMs: number;
  /** Of its record: what it takes on the disk, nearly. */
  readonly sizeBytes: number;
  readonly payload: Uint8Array;
  readonly membership: Membership | null;
}

/** What the log holds. */
export interface LogStatus {
  readonly path: string;
  /** The first entry that is there; one more than the last if there is none. */
  readonly firstIndex: LogIndex;
  readonly lastLogId: LogId;
  /** The last entry that the next start goes on from: later than the last one when a received snapshot reaches further. */
  readonly end: LogId;
  readonly lastPurged: LogId;
  /** As it was saved last, which is not with every commit. */
  readonly savedCommitted: LogId;
  /** Known to be committed, from the saved position, snapshot and state. */
  readonly committed: LogId;
}

/** All that a directory says of its node. */
export interface StorageReport {
  readonly directory: string;
  /** A node has it open: it may look different now. */
  readonly isInUse: boolean;
  readonly identity: StoreIdentity;
  readonly hardState: HardState;
  readonly log: LogStatus;
  /** Newest first. */
  readonly snapshots: readonly SnapshotStatus[];
  /** How far the state is on the disk, if it is kept there. */
  readonly stateApplied: LogId | null;
  /** The one to act by, and the last one that is known to be committed. */
  readonly membership: { readonly effective: StoredMembership; readonly committed: StoredMembership };
  /** What the store was before its last `recoverQuorum`. */
  readonly recovery: RecoveryNote | null;
  /** Every one was checked. */
  readonly entries: readonly InspectedEntry[];
  /** Of what was looked at: the log behind the newest snapshot, the entries above, the ends of the snapshot files. */
  readonly issues: readonly StorageIssue[];
}

const DEFAULT_LIMIT = 10;

/**
 * Reads and changes nothing, also while a node runs on the directory: then it shows one moment of it.
 * @throws StorageError when the directory is none of a node or can't be read
 * @throws CorruptionError when the database is damaged as a whole
 */
export async function inspectStorage(options: InspectOptions): Promise<StorageReport> {
  const names = { ...WORK_OPTIONS, directory: 'text', fromIndex: 'count?', toIndex: 'count?', limit: 'count?' };
  checkOptionNames('inspectStorage', options, names);
  const paths = await findStorage(options.directory);
  const isInUse = await isDirectoryInUse(paths.directory);
  const work = new Work(options);
  return await LogView.use(paths.log, isInUse, async (view) => {
    const survey = conclude(await readStorage({ paths, view, work }));
    const { entries, issues } = await readEntries(view, survey, options);
    const recovery = await readRecoveryNote(paths.directory, survey.records.identity);
    return reportOf(survey, { isInUse, recovery, entries, issues });
  });
}

async function readEntries(
  view: LogView,
  { records, lastLogId }: StorageSurvey,
  options: InspectOptions,
): Promise<Pick<StorageReport, 'entries' | 'issues'>> {
  const { fromIndex, limit = DEFAULT_LIMIT } = options;
  const firstIndex = records.lastPurged.index + 1;
  const end = Math.min(options.toIndex ?? Number.MAX_SAFE_INTEGER, lastLogId.index + 1);
  const start = Math.max(firstIndex, fromIndex ?? end - limit);
  const toIndex = Math.min(end, start + limit);
  const entries: InspectedEntry[] = [];
  const issues: StorageIssue[] = [];
  if (toIndex <= start) {
    return { entries, issues };
  }
  const onEntry = ({ logId, kind, timeMs, payload, membership }: Entry, record: Uint8Array): void => {
    entries.push({ logId, kind, timeMs, sizeBytes: record.byteLength, payload, membership });
  };
  await walkLog(
    { view, fromIndex: start, toIndex, work: new Work({ signal: options.signal }) },
    { onEntry, onFinding: (finding) => void issues.push(finding) },
  );
  return { entries, issues };
}

function reportOf(
  survey: StorageSurvey,
  found: Pick<StorageReport, 'isInUse' | 'recovery' | 'entries' | 'issues'>,
): StorageReport {
  const { paths, records, committed, lastLogId, end } = survey;
  const { lastPurged } = records;
  return {
    directory: paths.directory,
    isInUse: found.isInUse,
    identity: records.identity,
    hardState: records.hardState,
    log: {
      path: paths.log,
      firstIndex: lastPurged.index + 1,
      lastLogId,
      end,
      lastPurged,
      savedCommitted: records.committed,
      committed,
    },
    snapshots: survey.snapshots,
    stateApplied: survey.state?.applied.lastApplied ?? null,
    membership: survey.membership,
    recovery: found.recovery,
    entries: found.entries,
    issues: withoutRepetitions([...survey.issues, ...found.issues]),
  };
}

/** Part of the log was read twice. */
function withoutRepetitions(issues: readonly StorageIssue[]): readonly StorageIssue[] {
  return [...new Map(issues.map((finding) => [JSON.stringify(finding), finding])).values()];
}
