/** The roles of a node (§5.1, figure 4), and the state that belongs to each role. */
import type { LogId, NodeId } from '../ids.ts';
import type { Leader } from '../leader/leader.ts';

/**
 * The role of a node.
 *
 * ```text
 *   learner <--membership--> follower --timeout--> pre-candidate --quorum--> candidate --quorum--> leader
 *                               ^                        |                       |                    |
 *                               +------------------------+-----------------------+--------------------+
 *                                    a higher term, a live leader, a lost quorum
 * ```
 */
export type RoleName = 'learner' | 'follower' | 'pre-candidate' | 'candidate' | 'leader';

/** The responses to a pre-vote or an election. A candidate's own vote is included once it is durable. */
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
  /** `retryMs` is when an early pre-vote (`early-election.ts`) repeats its requests, and `null` in any other. */
  | { readonly name: 'pre-candidate'; readonly ballot: Ballot; retryMs: number | null }
  | { readonly name: 'candidate'; readonly ballot: Ballot; readonly transfer: boolean }
  | { readonly name: 'leader'; readonly leader: Leader };
