/** The reasons for which the core rejects a request. The runtime converts them to typed errors. */

import type { HardState } from './hard-state.ts';
import type { LogId, NodeId } from './ids.ts';
import type { BasicNode, Membership } from './membership/membership.ts';

/** This node is not the leader. `leaderId` and `leaderNode` are `null` if the leader is unknown or not a member. */
export interface NotLeader {
  readonly code: 'not-leader';
  readonly leaderId: NodeId | null;
  readonly leaderNode: BasicNode | null;
}

/** The leader is transferring leadership to `to`, and rejects requests until the transfer ends (thesis §3.10). */
export interface TransferInProgress {
  readonly code: 'transfer-in-progress';
  readonly to: NodeId;
}

/** The leader has no cluster clock, and half of the known wall clocks are far behind the others (see `log-time.ts`). */
export interface ClockSplit {
  readonly code: 'clock-split';
  readonly earlier: readonly NodeId[];
  readonly later: readonly NodeId[];
  /** The voters that have not reported their clocks to this leader. */
  readonly missing: readonly NodeId[];
  /** The distance between the two halves, to within `CLOCK_TOLERANCE_MS`. */
  readonly differenceMs: number;
  /** The monotonic time at which the leader found the split. */
  readonly sinceMs: number;
}

/** The reason why a proposal was not appended. */
export type ProposalRejection =
  | NotLeader
  | TransferInProgress
  | ClockSplit
  | { readonly code: 'too-many-uncommitted-bytes'; readonly limitBytes: number; readonly uncommittedBytes: number };

/** The reason why a read was not granted. */
export type ReadRejection =
  | NotLeader
  /** Too few voters confirmed the leadership in time. `confirmed` includes the leader itself. */
  | { readonly code: 'quorum-not-enough'; readonly voters: readonly NodeId[]; readonly confirmed: readonly NodeId[] }
  | { readonly code: 'lease-expired' }
  | { readonly code: 'lease-reads-disabled' }
  | { readonly code: 'too-many-reads'; readonly limit: number };

/** The reason why a membership change was not appended. */
export type MembershipRejection =
  | NotLeader
  | TransferInProgress
  | { readonly code: 'change-in-progress'; readonly committed: LogId; readonly pending: LogId }
  | { readonly code: 'empty-membership' }
  | { readonly code: 'learner-not-found'; readonly nodeId: NodeId }
  /** The `responsive` voters would not be a majority of the `voters` after the change. */
  | { readonly code: 'no-majority'; readonly voters: readonly NodeId[]; readonly responsive: readonly NodeId[] }
  | { readonly code: 'invalid-node'; readonly nodeId: NodeId; readonly reason: string }
  | { readonly code: 'already-initialized'; readonly lastLogId: LogId; readonly hardState: HardState }
  | { readonly code: 'not-in-members'; readonly nodeId: NodeId; readonly membership: Membership };

/** The reason why leadership was not transferred. */
export type TransferRejection =
  | NotLeader
  | TransferInProgress
  | { readonly code: 'not-a-voter'; readonly to: NodeId }
  | { readonly code: 'no-target' }
  | { readonly code: 'transfer-timed-out'; readonly to: NodeId };
