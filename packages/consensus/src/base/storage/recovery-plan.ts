/**
 * The rules that reconcile a node's log with its snapshot and its state machine after a restart. A start executes the
 * plan (`engine/recovery`), and the offline tools report it (`offline`), so the two cannot disagree.
 *
 * The first step is to restore the newest snapshot, if `shouldRestore` says so; a corrupt block in it stops the start.
 * `planRecovery` then compares the log with the last applied entry ("it" in the table):
 *
 * | the log                        | if the state takes precedence (*) | otherwise    |
 * |--------------------------------|-----------------------------------|--------------|
 * | has or was purged up to it     | keep the log                      | keep the log |
 * | ends before it                 | discard the log                   | `stale-log`  |
 * | has another entry at its index | discard the log                   | `mismatch`   |
 * | was purged up to another entry | `mismatch`                        | `mismatch`   |
 * | was purged beyond it           | `gap`                             | `gap`        |
 *
 * (*) The state takes precedence in two cases. In the first, a snapshot ends at the last applied entry, which means
 * that the node stopped while it was installing that snapshot. In the second, the log is already marked as having lost
 * entries. In all other cases the log may be an old copy, which has forgotten votes and acknowledged entries.
 */

import type { HardState } from '../../core/hard-state.ts';
import { COUNTER_MAX, isSameLogId, type LogId, type LogIndex } from '../../core/ids.ts';
import { CORRUPTION_HINT } from '../errors.ts';

/** The contents of a node's stores once the snapshot, if any, has been restored. */
export interface RecoveryInput {
  readonly hardState: HardState;
  readonly lastPurged: LogId;
  readonly lastLogId: LogId;
  /** The last saved commit position. It may refer to an entry that the log no longer has, or never had. */
  readonly committed: LogId;
  /** True if the log has the entry `committed`. */
  readonly hasCommittedEntry: boolean;
  /** The last entry that the state machine has applied. */
  readonly applied: LogId;
  /**
   * The log ID at the end of the entry that contains `applied.index` (an entry can span several indexes); `null` if the
   * log has no such entry.
   */
  readonly entryAtApplied: LogId | null;
  /** The last entry of the newest intact snapshot. */
  readonly snapshot: LogId | null;
  /** False for an in-memory state, which may legitimately be ahead of the durable log. */
  readonly isStateDurable: boolean;
  /**
   * If the log ends with a recovery entry, the index to which the log must jump (the *bump*); otherwise `null`.
   * `restoreBackup` and `recoverQuorum` write such entries.
   */
  readonly bumpIndex: LogIndex | null;
}

/** The steps with which a node starts. */
export interface RecoveryPlan {
  /** The reasons why the node cannot start. Unless this is empty, the steps are not executed. */
  readonly problems: readonly RecoveryProblem[];
  /** The last entry that the state has before the log is replayed. */
  readonly applied: LogId;
  /** True if all entries are discarded, so that the log continues after `applied`. */
  readonly discardLog: boolean;
  /** The log is replayed up to this entry, the last one that is known to be committed. */
  readonly committed: LogId;
  /**
   * The position to which the log jumps after the replay, at the first start after `restoreBackup` or `recoverQuorum`.
   */
  readonly bumpTo: LogId | null;
}

/** A reason why a node cannot start. */
export interface RecoveryProblem {
  readonly type: 'term-exhausted' | 'term-ahead' | 'gap' | 'stale-log' | 'mismatch';
  /** The first affected entry, if there is one. */
  readonly index: LogIndex | null;
  readonly message: string;
  readonly remedy: string;
}

/** True if the snapshot is ahead of the state, and the log continues from it without a gap. */
export function shouldRestore(positions: Readonly<Record<'snapshot' | 'applied' | 'lastPurged', LogId>>): boolean {
  const { snapshot, applied, lastPurged } = positions;
  return snapshot.index > applied.index && snapshot.index >= lastPurged.index;
}

/** Decides how a node starts, like openraft's `StorageHelper::get_initial_state`. A pure function. */
export function planRecovery(input: RecoveryInput): RecoveryPlan {
  const { lastLogId, applied, bumpIndex } = input;
  const bumped = bumpIndex === null ? null : { term: lastLogId.term, index: bumpIndex };
  // A start that was interrupted during the bump has moved the state, but not yet the log.
  const isBumpApplied = bumped !== null && isSameLogId(applied, bumped);
  const action = isBumpApplied ? 'discard' : compareLogWithState(input);
  const discardLog = action === 'discard';
  const problems = checkTerms(input, discardLog);
  if (action !== 'keep' && action !== 'discard') {
    problems.push(action);
  }
  if (discardLog) {
    return { problems, applied, discardLog, committed: applied, bumpTo: isBumpApplied ? bumped : null };
  }
  // After an offline recovery, the whole log counts as committed.
  const saved = bumped === null ? input.committed : lastLogId;
  const isKnown = bumped !== null || input.hasCommittedEntry;
  // An entry holds several requests. The state may have applied only some, but the whole entry is committed.
  const appliedEnd = input.entryAtApplied?.term === applied.term ? input.entryAtApplied : applied;
  const committed = isKnown && saved.index > appliedEnd.index ? saved : appliedEnd;
  return { problems, applied, discardLog, committed, bumpTo: bumped };
}

function compareLogWithState(input: RecoveryInput): 'keep' | 'discard' | RecoveryProblem {
  const { hardState, lastPurged, lastLogId, applied, entryAtApplied, snapshot, isStateDurable } = input;
  if (lastPurged.index > applied.index) {
    return {
      type: 'gap',
      index: applied.index + 1,
      message: `entries ${applied.index + 1} to ${lastPurged.index} were purged from the log, but no intact snapshot or state covers them`,
      remedy: `put the missing data back, or ${CORRUPTION_HINT}`,
    };
  }
  const isStateFromSnapshot = snapshot !== null && isSameLogId(snapshot, applied);
  const mayDiscard = isStateFromSnapshot || hardState.lostUpTo !== null;
  if (lastLogId.index < applied.index) {
    if (mayDiscard || !isStateDurable) {
      return 'discard';
    }
    return {
      type: 'stale-log',
      index: null,
      message: `the log ends at ${format(lastLogId)}, but the state is at ${format(applied)}: the log is an older copy`,
      remedy: `put the newest copy back, or ${CORRUPTION_HINT}`,
    };
  }
  const isPurged = applied.index === lastPurged.index;
  const found = isPurged ? lastPurged : entryAtApplied;
  // `found` is null only for an unreadable entry, which the caller has already reported.
  if (found === null || found.term === applied.term) {
    return 'keep';
  }
  if (mayDiscard && !isPurged) {
    return 'discard';
  }
  return {
    type: 'mismatch',
    index: applied.index,
    message: `the state is at ${format(applied)}, but the log has ${found.term}:${applied.index} at that index: they do not belong to the same node`,
    remedy: CORRUPTION_HINT,
  };
}

function checkTerms({ hardState, lastPurged, lastLogId }: RecoveryInput, discardLog: boolean): RecoveryProblem[] {
  const term = Math.max(hardState.term, lastLogId.term);
  // Refuse the highest term: no election can follow it, because peers reject every message with a higher term.
  if (term >= COUNTER_MAX) {
    const remedy =
      'remove this node and add it as new; if all nodes are affected, run `zlayer-consensus recover-quorum` on one of them';
    return [
      { type: 'term-exhausted', index: null, message: `the log has term ${term}, the last possible one`, remedy },
    ];
  }
  // A node saves a term before it appends entries of that term.
  const keepsEntries = !discardLog && lastLogId.index > lastPurged.index;
  if (keepsEntries && lastLogId.term > hardState.term) {
    const message = `the last entry has term ${lastLogId.term}, but the hard state has term ${hardState.term}`;
    return [{ type: 'term-ahead', index: lastLogId.index, message, remedy: CORRUPTION_HINT }];
  }
  return [];
}

function format({ term, index }: LogId): string {
  return `${term}:${index}`;
}
