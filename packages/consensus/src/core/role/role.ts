/** The roles a node can have, and what each one remembers. */
import type { LogId, NodeId } from '../ids.ts';
import type { Leader } from '../leader/leader.ts';

/**
 * ```text
 *   learner <--membership--> follower --timeout--> pre-candidate --quorum--> candidate --quorum--> leader
 *                               ^                        |                       |                    |
 *                               +------------------------+-----------------------+--------------------+
 *                                    a higher term, a live leader, a lost quorum
 * ```
 */
export type RoleName = 'learner' | 'follower' | 'pre-candidate' | 'candidate' | 'leader';

/** Answers so far, this node's included once it is durable. */
export interface Ballot {
  readonly votes: Map<NodeId, boolean>;
  /** The loss marks that came with the votes. */
  readonly lossMarks: Map<NodeId, LogId>;
  /** The responders' wall clocks and cluster clocks, as offsets from this node's monotonic clock. */
  readonly clocks: Map<NodeId, { readonly wallOffsetMs: number; readonly clusterOffsetMs: number | null }>;
}

/** A node's role in its term, with the state that belongs to that role. */
export type Role =
  | { readonly name: 'learner' }
  | { readonly name: 'follower' }
  | { readonly name: 'pre-candidate'; readonly ballot: Ballot }
  | { readonly name: 'candidate'; readonly ballot: Ballot; readonly transfer: boolean }
  | { readonly name: 'leader'; readonly leader: Leader };
