/** The persistent state that a node must write to disk before it sends a message that depends on it (figure 2). */
import { COUNTER_MAX, compareLogIds, type LogId, logId, type NodeId, type Term } from './ids.ts';

/** The persistent state, stored as one atomic record: a term stored without its vote would let a node vote twice. */
export interface HardState {
  readonly term: Term;
  readonly votedFor: NodeId | null;
  /**
   * The longest time, in milliseconds, for which this node may have promised a leader not to vote or campaign (thesis
   * §6.4.1). After a restart the node waits this long, even if its configured timeouts have changed.
   */
  readonly promiseMs: number;
  /**
   * The loss mark: this node may have acknowledged entries up to this LogId that its log no longer has. `null` if it
   * has lost nothing. While the mark is set, the node's vote counts only where no committed entry can be lost (see
   * `log-loss.ts`). A log store that discards an incomplete or corrupt write sets it.
   */
  readonly lostUpTo: LossMark | null;
}

/** The last entry that a node may have lost. */
export interface LossMark extends LogId {
  /** True if a completed write is known to be lost. False if the cause may be a torn write that was never acknowledged. */
  readonly isConfirmed: boolean;
}

/**
 * Returns `hardState` with a loss mark that covers the entries up to `upTo`, and any earlier loss. For log stores.
 *
 * `upTo` is the last entry that may be lost; by default, every entry of the current term. For `isConfirmed`, which
 * defaults to false, see `LossMark`.
 */
export function withLossMark(
  hardState: HardState,
  {
    upTo = endOfTerm(hardState.term),
    isConfirmed = false,
  }: { readonly upTo?: LogId | undefined; readonly isConfirmed?: boolean } = {},
): HardState {
  // Term 0 has no leader, so nothing was acknowledged in it.
  if (hardState.term === 0) {
    return hardState;
  }
  const before = hardState.lostUpTo;
  const { term, index } = before !== null && compareLogIds(before, upTo) > 0 ? before : upTo;
  const wasConfirmed = before?.isConfirmed === true;
  return { ...hardState, lostUpTo: { term, index, isConfirmed: isConfirmed || wasConfirmed } };
}

/** Returns a LogId that is later than every entry of `term`, and earlier than every entry of the next term. */
export function endOfTerm(term: Term): LogId {
  return logId(term, COUNTER_MAX);
}

/** The hard state of a new node. */
export const INITIAL_HARD_STATE: HardState = Object.freeze({ term: 0, votedFor: null, promiseMs: 0, lostUpTo: null });
