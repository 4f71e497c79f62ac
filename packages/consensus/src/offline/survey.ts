/** What a data directory holds, and what a node would make of it at its next start. */
import { type LogId, type LogIndex, NO_LOG_ID } from '../core/ids.ts';
import { NO_MEMBERSHIP, type StoredMembership } from '../core/membership/membership.ts';
import type { StoredSnapshot } from '../ports/snapshot-store.ts';
import type { LogView } from '../storage/wal/log-view.ts';
import type { StorageIssue } from './finding.ts';
import { LogTail } from './log-tail.ts';
import { placePositions } from './positions.ts';
import { type SnapshotStatus, surveySnapshots } from './snapshot-survey.ts';
import { type StateStatus, surveyState } from './state-survey.ts';
import type { StoragePaths } from './storage-paths.ts';
import { recordsOf, type StoredRecords } from './stored-records.ts';
import { walkLog } from './walk-log.ts';
import type { Work } from './work.ts';

/** What was read. */
export interface StorageContent {
  readonly paths: StoragePaths;
  readonly isInUse: boolean;
  readonly records: StoredRecords;
  /** Sound as far as they were checked, newest first. */
  readonly snapshots: readonly SnapshotStatus[];
  readonly state: StateStatus | null;
  readonly tail: LogTail;
  readonly issues: readonly StorageIssue[];
}

/** What follows from it. */
export interface StorageSurvey extends Omit<StorageContent, 'tail'> {
  /** The last entry that can be read, or the last purged one. */
  readonly lastLogId: LogId;
  /** What snapshot and state cover: the log counts only behind it. */
  readonly covered: LogId;
  /** The last entry that counts: that of the log, or what is covered when the log is about to be discarded for it. */
  readonly end: LogId;
  /** The log contradicts a newer snapshot, or ends before it: an installation was interrupted. */
  readonly isLogSuperseded: boolean;
  /** Known to be committed. */
  readonly committed: LogId;
  /** Of the last entry that counts; 0 when there is none. */
  readonly lastTimeMs: number;
  readonly membership: { readonly effective: StoredMembership; readonly committed: StoredMembership };
}

export interface ReadStorageOptions {
  readonly paths: StoragePaths;
  readonly view: LogView;
  readonly work: Work;
  /** Which of the snapshots, newest first, to rely on. Default: all whose ends are sound. */
  readonly choose?: (
    snapshots: readonly SnapshotStatus[],
    onFinding: (finding: StorageIssue) => void,
  ) => Promise<readonly SnapshotStatus[]>;
  /** As if the state were not there: for what is to be made of snapshot and log only. */
  readonly isStateIgnored?: boolean;
  /** Read the log from here on, also where a snapshot covers it. Default: only behind what is covered. */
  readonly fromIndex?: LogIndex;
}

/** Reads everything that decides how the node would start. Changes nothing. */
export async function readStorage(options: ReadStorageOptions): Promise<StorageContent> {
  const { paths, view, work, choose } = options;
  const issues: StorageIssue[] = [];
  const onFinding = (finding: StorageIssue): void => void issues.push(finding);
  const records = recordsOf(view);
  // After the view: whatever it says was purged is in one of these.
  const found = await surveySnapshots(paths.snapshots, records.identity, onFinding);
  const snapshots = choose === undefined ? found : await choose(found, onFinding);
  const state =
    options.isStateIgnored === true
      ? null
      : await surveyState(paths.state, { identity: records.identity, isInUse: view.isInUse, work }, onFinding);

  const tail = new LogTail(records.lastPurged, onFinding);
  const firstIndex = records.lastPurged.index + 1;
  const { last } = view.log.image.bounds;
  const neededIndex = options.fromIndex ?? coveredBy(snapshots, state).lastLogId.index;
  const fromIndex = Math.max(firstIndex, Math.min(neededIndex, last.index));
  work.begin('log', Math.max(0, last.index + 1 - fromIndex), 'entries');
  await walkLog({ view, fromIndex, work }, tail);
  work.end();
  if (view.log.loss !== null && !view.isInUse) {
    onFinding({ severity: 'note', file: view.directory, index: null, problem: view.log.loss });
  }
  return { paths, isInUse: view.isInUse, records, snapshots, state, tail, issues };
}

/** Draws the conclusions a node would draw. */
export function conclude(content: StorageContent): StorageSurvey {
  const { paths, isInUse, records, snapshots, state, tail } = content;
  const covered = coveredBy(snapshots, state);
  const newest = snapshots[0]?.snapshot ?? null;
  const place = paths.log;
  const { issues, ...positions } = placePositions({
    place,
    isInUse,
    records,
    newest,
    covered: covered.lastLogId,
    tail,
  });
  const memberships = tail.memberships.filter(
    ({ logId }) => !positions.isLogSuperseded && logId.index > covered.lastLogId.index,
  );
  const effective = memberships.at(-1) ?? covered.membership;
  // What the disk of the only voter holds is committed, whether it was noted or not.
  const isAlone = isOnlyVoter(effective, records);
  const committed = isAlone ? positions.end : positions.committed;
  return {
    paths,
    isInUse,
    records,
    snapshots,
    state,
    ...positions,
    committed,
    lastLogId: tail.lastLogId,
    covered: covered.lastLogId,
    lastTimeMs: positions.isLogSuperseded ? covered.timeMs : Math.max(covered.timeMs, tail.lastTimeMs),
    membership: {
      effective,
      committed: memberships.findLast(({ logId }) => logId.index <= committed.index) ?? covered.membership,
    },
    issues: [...content.issues, ...issues],
  };
}

function isOnlyVoter({ membership }: StoredMembership, { identity }: StoredRecords): boolean {
  const [voters, ...others] = membership.configs;
  return others.length === 0 && voters?.length === 1 && voters[0] === identity.nodeId;
}

interface Covered {
  readonly lastLogId: LogId;
  readonly timeMs: number;
  readonly membership: StoredMembership;
}

const NOTHING: Covered = Object.freeze({ lastLogId: NO_LOG_ID, timeMs: 0, membership: NO_MEMBERSHIP });

/** That of the state, unless the newest snapshot is newer: then it is restored from that. */
function coveredBy(snapshots: readonly SnapshotStatus[], state: StateStatus | null): Covered {
  const newest: StoredSnapshot | undefined = snapshots[0]?.snapshot;
  const applied = state?.applied;
  if (newest !== undefined && newest.meta.lastLogId.index > (applied?.lastApplied.index ?? -1)) {
    const { lastLogId, lastTimeMs, membership } = newest.meta;
    return { lastLogId, timeMs: lastTimeMs, membership };
  }
  if (applied === undefined) {
    return NOTHING;
  }
  return { lastLogId: applied.lastApplied, timeMs: applied.lastTimeMs, membership: applied.membership };
}
