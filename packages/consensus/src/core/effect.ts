/** The outputs of the core. The runtime executes effects in order; the core never waits for one. */
import type { Entry } from './entry.ts';
import type { HardState } from './hard-state.ts';
import type { LogId, LogIndex, NodeId, Term } from './ids.ts';
import type { StoredMembership } from './membership/membership.ts';
import type { Message, SnapshotMeta } from './message.ts';
import type { MembershipRejection, ProposalRejection, ReadRejection, TransferRejection } from './rejection.ts';
import type { RoleName } from './role/role.ts';

/** A message and its recipient. `replyId` identifies the request that the message responds to, or is 0. */
export interface OutgoingMessage {
  readonly to: NodeId;
  readonly message: Message;
  readonly replyId: number;
}

/**
 * One ordered write to the log store. The messages in `afterDurable` depend on the write, so the runtime sends them
 * only after this write and all earlier ones are durable (figure 2). An effect with nothing to write acts as a barrier.
 */
export interface PersistEffect {
  readonly type: 'persist';
  /** The write's sequence number, which increases by one. The runtime reports it back in a `persisted` input. */
  readonly seq: number;
  readonly hardState: HardState | null;
  /** If set, remove this entry and all later ones before appending `entries`. */
  readonly truncateFrom: LogIndex | null;
  readonly entries: readonly Entry[];
  readonly afterDurable: readonly OutgoingMessage[];
}

/**
 * Sends an AppendEntries request for `[fromIndex, toIndex)` (§5.3). The runtime reads the entries that overlap
 * the range, and must include at least one unless the range is empty.
 */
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
  /**
   * True if the core does not know the size of these entries. The request may then end before or after `toIndex`, and
   * the runtime reports where with a `replicated` input.
   */
  readonly isUnsized: boolean;
}

/** Replaces the state machine with a received snapshot (§7). Ordered with the log writes, like a `PersistEffect`. */
export interface InstallSnapshotEffect {
  readonly type: 'install-snapshot';
  readonly seq: number;
  readonly meta: SnapshotMeta;
  /** True if the whole log must be discarded; false if the entries after the snapshot are retained. */
  readonly discardLog: boolean;
  readonly afterDurable: readonly OutgoingMessage[];
}

/** An action for the runtime to execute, or an event for it to report. */
export type Effect =
  | PersistEffect
  | InstallSnapshotEffect
  | ReplicateEffect
  | { readonly type: 'send'; readonly to: NodeId; readonly message: Message; readonly replyId: number }
  /** The entries up to `logId` are committed and can be applied. */
  | { readonly type: 'commit'; readonly logId: LogId }
  /** The result of one `propose`: the whole batch was appended from `firstLogId` on, unless there is a `rejection`. */
  | { readonly type: 'proposed'; readonly firstLogId: LogId; readonly rejection: ProposalRejection | null }
  /**
   * The read may run once `readLogId` is applied. `leaseUntilMs` is the monotonic time at which the lease of a lease
   * read expires, and `null` for ReadIndex.
   */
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
  /** Stream the latest snapshot to this peer. One that `lacksData` needs a snapshot of the current state. */
  | {
      readonly type: 'send-snapshot';
      readonly to: NodeId;
      readonly term: Term;
      readonly epoch: number;
      readonly lacksData: boolean;
      /** True if this transfer should use a snapshot of the current state, because the log after the latest is long. */
      readonly prefersCurrent: boolean;
    }
  | { readonly type: 'snapshot-decision'; readonly replyId: number; readonly decision: SnapshotDecision }
  /** The log entries up to and including `upTo` can be deleted. */
  | { readonly type: 'purge'; readonly upTo: LogId }
  | { readonly type: 'role-changed'; readonly role: RoleName; readonly term: Term; readonly leaderId: NodeId | null }
  /** The leader of `term` has stepped down and the whole log is committed. Respond with `finish-hibernation` or `wake`. */
  | { readonly type: 'hibernating'; readonly term: Term }
  /** The hard state without a promise is durable, so the node can stop. */
  | { readonly type: 'hibernated' }
  | { readonly type: 'membership-effective'; readonly membership: StoredMembership; readonly isCommitted: boolean }
  /** A leader sent an entry that conflicts with one committed on this node. The message was rejected. */
  | {
      readonly type: 'committed-contradicted';
      readonly by: NodeId;
      readonly committed: LogId;
      readonly received: LogId;
    }
  /** A node that is not a known voter claimed to lead a term that already has a leader. The message was ignored. */
  | { readonly type: 'claim-rejected'; readonly by: NodeId; readonly leaderId: NodeId; readonly term: Term }
  /** The wall clock of a voter, possibly this node, is far from the median of the voters' clocks. */
  | { readonly type: 'clock-wrong'; readonly nodeId: NodeId; readonly aheadMs: number }
  /** A follower may have lost entries that it acknowledged. The leader has restarted replication to it. */
  | { readonly type: 'peer-recovering'; readonly peer: NodeId };

/** The decision on an offered snapshot: accept the stream, or reject it and send `response`. */
export type SnapshotDecision = { readonly accept: true } | { readonly accept: false; readonly response: Message };
