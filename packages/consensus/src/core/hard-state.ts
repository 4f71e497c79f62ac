/** What must be on disk before a node speaks of it (§5, figure 2). */
import type { NodeId, Term } from './ids.ts';

/** One atomic record: a term without its vote would let a node vote twice. A promise binds like a vote. */
export interface HardState {
  readonly term: Term;
  readonly votedFor: NodeId | null;
  /**
   * How long this node may have promised a leader not to vote or campaign, ms. It waits this long after a restart, even
   * if its timeouts have changed.
   */
  readonly promiseMs: number;
}

/** The hard state of a new node. */
export const INITIAL_HARD_STATE: HardState = Object.freeze({ term: 0, votedFor: null, promiseMs: 0 });
