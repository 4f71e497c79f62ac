/** Everything the core wants done. Effects are executed in order; none of them waits inside the core. */
import type { Entry } from './entry.ts';
import type { HardState } from './hard-state.ts';
import type { LogId, LogIndex, NodeId, Term } from './ids.ts';
import type { StoredMembership } from './membership/membership.ts';
import type { Message, SnapshotMeta } from './message.ts';
import type { MembershipRejection, ProposalRejection, ReadRejection, TransferRejection } from './rejection.ts';
import type { RoleName } from './role/role.ts';

/** A message and its target. `replyId` is that of the request it answers, or 0. */
export interface OutgoingMessage {
  readonly to: NodeId;
  readonly message: Message;
  readonly replyId: number;
}

/**
 * One ordered write. The messages promise what it writes, so they leave only when it and all writes before it are
 * durable. A persist without anything to write is such a barrier alone.
 */
export interface PersistEffect {
  readonly type: 'persist';
  /** Comes back in `persisted`; ascending by one. */
  readonly seq: number;
  readonly hardState: HardState | null;
  /** Remove this entry and all after it first. */
  readonly truncateFrom: LogIndex | null;
  readonly entries: readonly Entry[];
  readonly afterDurable: readonly OutgoingMessage[];
}

/** Replicate `[fromIndex, toIndex)`; the runtime puts the entries in, at least one if the range has any. */
export interface ReplicateEffect {
  readonly type: 'replicate';
  readonly to: NodeId;
  readonly term: Term;
  readonly epoch: number;
  readonly round: number;
  readonly prevLogId: LogId;
  readonly fromIndex: LogIndex;
  readonly toIndex: LogIndex;
  readonly commitIndex: LogIndex;
  /** The core does not know how large these entries are: it waits for `replicated` to learn where the append ended. */
  readonly isUnsized: boolean;
}

/** Put the received snapshot in place of the state machine, ordered among the writes like a persist. */
export interface InstallSnapshotEffect {
  readonly type: 'install-snapshot';
  readonly seq: number;
  readonly meta: SnapshotMeta;
  /** The log was discarded as a whole, rather than only up to the snapshot. */
  readonly discardLog: boolean;
  readonly afterDurable: readonly OutgoingMessage[];
}

/** What the core wants done, in this order. */
export type Effect =
  | PersistEffect
  | InstallSnapshotEffect
  | ReplicateEffect
  | { readonly type: 'send'; readonly to: NodeId; readonly message: Message; readonly replyId: number }
  /** Entries up to here are committed: apply them. */
  | { readonly type: 'commit'; readonly logId: LogId }
  /** Answers one `propose`: the first `accepted` payloads were appended from `firstLogId` on, the rest refused. */
  | {
      readonly type: 'proposed';
      readonly accepted: number;
      readonly firstLogId: LogId;
      readonly rejection: ProposalRejection | null;
    }
  /** `leaseUntilMs`: how long a lease read stays true (monotonic ms); `null` for a read index. */
  | {
      readonly type: 'read-granted';
      readonly id: number;
      readonly readLogId: LogId;
      readonly leaseUntilMs: number | null;
    }
  | { readonly type: 'read-rejected'; readonly id: number; readonly rejection: ReadRejection }
  | { readonly type: 'membership-changed'; readonly id: number; readonly result: StoredMembership }
  | { readonly type: 'membership-rejected'; readonly id: number; readonly rejection: MembershipRejection }
  | { readonly type: 'transfer-done'; readonly id: number }
  | { readonly type: 'transfer-rejected'; readonly id: number; readonly rejection: TransferRejection }
  /** Stream the newest snapshot to this peer. */
  | { readonly type: 'send-snapshot'; readonly to: NodeId; readonly term: Term; readonly epoch: number }
  | { readonly type: 'snapshot-decision'; readonly replyId: number; readonly decision: SnapshotDecision }
  /** Entries up to here are no longer needed. */
  | { readonly type: 'purge'; readonly upTo: LogId }
  | { readonly type: 'role-changed'; readonly role: RoleName; readonly term: Term; readonly leaderId: NodeId | null }
  | { readonly type: 'membership-effective'; readonly membership: StoredMembership; readonly isCommitted: boolean }
  /** A leader's entry differs from the one committed here. Its message was refused. */
  | {
      readonly type: 'committed-contradicted';
      readonly by: NodeId;
      readonly committed: LogId;
      readonly received: LogId;
    }
  /** A node that is not a known voter claims a term that already has a leader. It was ignored. */
  | { readonly type: 'claim-rejected'; readonly by: NodeId; readonly leaderId: NodeId; readonly term: Term }
  /** A voter's wall clock, perhaps this node's, is far from the median of all; it is not used for time in the log. */
  | { readonly type: 'clock-wrong'; readonly nodeId: NodeId; readonly aheadMs: number }
  /** A follower may have lost entries that it acknowledged. This leader replicates to it again. */
  | { readonly type: 'peer-recovering'; readonly peer: NodeId };

/** Accepts an offered snapshot, or refuses it with this response. */
export type SnapshotDecision = { readonly accept: true } | { readonly accept: false; readonly response: Message };
