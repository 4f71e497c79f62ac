/** How log, snapshot and state of a directory fit together: the rules by which a node starts. */
import { compareLogIds, isSameLogId, type LogId, type LogIndex } from '../core/ids.ts';
import type { StoredSnapshot } from '../ports/snapshot-store.ts';
import type { StorageIssue } from './finding.ts';
import type { StoredRecords } from './stored-records.ts';

export interface FoundPositions {
  readonly place: string;
  /** What is read of a running node is not of one moment: the log may seem to end before the state. */
  readonly isInUse: boolean;
  readonly records: StoredRecords;
  readonly newest: StoredSnapshot | null;
  /** Where what snapshot and state cover ends. */
  readonly covered: LogId;
  readonly tail: {
    readonly lastLogId: LogId;
    logIdAt(index: LogIndex): LogId | null;
  };
}

export interface Positions {
  readonly end: LogId;
  readonly committed: LogId;
  readonly isLogSuperseded: boolean;
  readonly issues: readonly StorageIssue[];
}

export function placePositions({ place, isInUse, records, newest, covered, tail }: FoundPositions): Positions {
  const { lastPurged, hardState } = records;
  const { lastLogId: last } = tail;
  const issues: StorageIssue[] = [];
  const add = (severity: StorageIssue['severity'], problem: string, index: LogIndex | null = null): void => {
    issues.push({ severity, file: place, index, problem });
  };
  if (last.term > hardState.term && last.index > lastPurged.index) {
    add('corruption', `the entry is of term ${last.term}, but the hard state of term ${hardState.term}`, last.index);
  }
  if (lastPurged.index > covered.index) {
    add(
      'corruption',
      `missing: ${rangeText(covered.index, lastPurged.index)}: purged, but in no sound snapshot or state (link a state that is kept elsewhere as state/)`,
      covered.index + 1,
    );
  }

  const found = covered.index === lastPurged.index ? lastPurged : tail.logIdAt(covered.index);
  const isConflict = found !== null && covered.index > 0 && !isSameLogId(found, covered);
  // A start trusts the snapshot or state over the log after an interrupted installation, and after a loss of entries.
  const isInstall = newest !== null && isSameLogId(newest.meta.lastLogId, covered);
  const isLogOutdated = (isInstall || hardState.lostUpTo !== null) && found !== lastPurged;
  const isShort = last.index < covered.index;
  // The snapshots of a running node are looked at after its log: it has gone on since.
  const isBehind = isShort && !isInUse;
  if (isConflict && !isLogOutdated) {
    add('corruption', `the log has ${text(found)} where snapshot or state have ${text(covered)}`, covered.index);
  } else if (isBehind && !isLogOutdated) {
    add('corruption', `the log ends at ${text(last)}, but the state is at ${text(covered)}: the log is an older copy`);
  } else if (isConflict || isBehind) {
    add(
      'note',
      `the log ends at ${text(last)} or differs from ${text(covered)}, which a snapshot or the state covers: the next start discards it`,
    );
  }
  const isLogSuperseded = isBehind || (isConflict && isLogOutdated);
  const end = isLogSuperseded || isShort ? covered : last;

  const saved = records.committed;
  const atSaved = tail.logIdAt(saved.index);
  const isKnown = atSaved !== null && isSameLogId(atSaved, saved) && !isLogSuperseded;
  const committed = isKnown && saved.index > covered.index ? saved : covered;
  if (hardState.lostUpTo !== null && compareLogIds(hardState.lostUpTo, end) > 0) {
    add('note', `the node may have lost acknowledged entries after ${text(end)}, which only other nodes can supply`);
  }
  if (saved.index > end.index) {
    add('note', `the saved committed position is ${text(saved)}, beyond the end of the log: a start learns it anew`);
  }
  return { end, committed, isLogSuperseded, issues };
}

function rangeText(beforeIndex: number, lastIndex: number): string {
  return lastIndex - beforeIndex === 1 ? `entry ${lastIndex}` : `entries ${beforeIndex + 1} to ${lastIndex}`;
}

function text({ term, index }: LogId): string {
  return `${term}:${index}`;
}
