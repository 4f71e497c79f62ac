/** Why the core declined a request. The runtime turns these into typed errors. */

import type { HardState } from './hard-state.ts';
import type { LogId, NodeId } from './ids.ts';
import type { BasicNode, Membership } from './membership/membership.ts';

/** Ask this node instead; both are `null` while the leader is unknown or no longer a member. */
export interface NotLeader {
  readonly code: 'not-leader';
  readonly leaderId: NodeId | null;
  readonly leaderNode: BasicNode | null;
}

/** The leader hands over to `to`, and takes nothing more until that is settled. */
export interface TransferInProgress {
  readonly code: 'transfer-in-progress';
  readonly to: NodeId;
}

/** Why a request was not appended. */
export type ProposalRejection =
  | NotLeader
  | TransferInProgress
  | { readonly code: 'too-many-uncommitted-bytes'; readonly limitBytes: number; readonly uncommittedBytes: number };

/** Why a read got no position. */
export type ReadRejection =
  | NotLeader
  /** Too few voters confirmed the leadership in time. `confirmed` includes the leader itself. */
  | { readonly code: 'quorum-not-enough'; readonly voters: readonly NodeId[]; readonly confirmed: readonly NodeId[] }
  | { readonly code: 'lease-expired' }
  | { readonly code: 'lease-reads-disabled' }
  | { readonly code: 'too-many-reads'; readonly limit: number };

/** Why a membership change was not appended. */
export type MembershipRejection =
  | NotLeader
  | TransferInProgress
  | { readonly code: 'change-in-progress'; readonly committed: LogId; readonly pending: LogId }
  | { readonly code: 'empty-membership' }
  | { readonly code: 'learner-not-found'; readonly nodeId: NodeId }
  /** Of the voters after the change only these answer. */
  | { readonly code: 'no-majority'; readonly voters: readonly NodeId[]; readonly responsive: readonly NodeId[] }
  | { readonly code: 'invalid-node'; readonly nodeId: NodeId; readonly reason: string }
  | { readonly code: 'already-initialized'; readonly lastLogId: LogId; readonly hardState: HardState }
  | { readonly code: 'not-in-members'; readonly nodeId: NodeId; readonly membership: Membership };

/** Why leadership was not handed over. */
export type TransferRejection =
  | NotLeader
  | TransferInProgress
  | { readonly code: 'not-a-voter'; readonly to: NodeId }
  | { readonly code: 'no-target' }
  | { readonly code: 'transfer-timed-out'; readonly to: NodeId };
