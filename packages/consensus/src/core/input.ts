/** Everything that can happen to a node, as seen by the core. */
import type { LogId, LogIndex, NodeId } from './ids.ts';
import type { BasicNode, MembershipChange } from './membership/membership.ts';
import type { Message, SnapshotMeta, SnapshotOffer } from './message.ts';

/** When a step happens. */
export interface StepTime {
  /** Monotonic ms; what timeouts and leases are measured in. */
  readonly nowMs: number;
  /** Wall clock ms; used only for the time of log entries. */
  readonly wallMs: number;
}

/** How a leader makes sure that it still leads: it asks a quorum, or trusts its lease. */
export type ReadPolicy = 'read-index' | 'lease';

/** All that can happen to a core. */
export type Input =
  /** Time passed: look at the deadlines. */
  | { readonly type: 'tick' }
  /** A message of a peer. `replyId` (0 = none) comes back with the reply. */
  | { readonly type: 'message'; readonly from: NodeId; readonly message: Message; readonly replyId: number }
  /** Requests to append, in order. Answered by exactly one `proposed` effect. */
  | { readonly type: 'propose'; readonly payloads: readonly Uint8Array[] }
  /**
   * A read position is wanted; answered by `read-granted` or `read-rejected` with this id. `requestedBy`: the peer that wants
   * it, which knew this node as the leader of its current term when its reads had begun.
   */
  | {
      readonly type: 'read';
      readonly id: number;
      readonly policy: ReadPolicy;
      readonly requestedBy?: NodeId | undefined;
    }
  /** Answered by `membership-changed` or `membership-rejected` with this id. */
  | {
      readonly type: 'change-membership';
      readonly id: number;
      readonly change: MembershipChange;
      readonly retain: boolean;
      /** Refuse it if the voters that answer would not be a majority afterwards. Default `false`. */
      readonly needsMajority?: boolean;
    }
  /** Forms a cluster (openraft's `initialize`). Answered like `change-membership`. */
  | { readonly type: 'initialize'; readonly id: number; readonly nodes: ReadonlyMap<NodeId, BasicNode> }
  /** Hands leadership over; `to: null` lets the leader choose. Answered by `transfer-done` or `transfer-rejected`. */
  | { readonly type: 'transfer'; readonly id: number; readonly to: NodeId | null }
  /** All writes up to `seq` are durable. */
  | { readonly type: 'persisted'; readonly seq: number }
  /** The state machine holds everything up to here. */
  | { readonly type: 'applied'; readonly logId: LogId }
  /** A snapshot of this node's state machine is stored. */
  | { readonly type: 'snapshot-built'; readonly meta: SnapshotMeta }
  /** A peer wants to stream a snapshot; answered at once by one `snapshot-decision`. */
  | {
      readonly type: 'snapshot-offered';
      readonly from: NodeId;
      readonly offer: SnapshotOffer;
      readonly replyId: number;
    }
  /** The stream is complete and verified; nothing is installed yet. */
  | {
      readonly type: 'snapshot-received';
      readonly from: NodeId;
      readonly offer: SnapshotOffer;
      readonly replyId: number;
    }
  /** The stream to a peer ended without an answer of the peer. */
  | { readonly type: 'snapshot-send-failed'; readonly to: NodeId; readonly epoch: number }
  /** A `replicate` left with the entries before `toIndex`: the core did not know how many would fit. */
  | {
      readonly type: 'replicated';
      readonly to: NodeId;
      readonly epoch: number;
      readonly fromIndex: LogIndex;
      readonly toIndex: LogIndex;
    }
  /** Messages to the peer are being lost. */
  | { readonly type: 'peer-unreachable'; readonly peer: NodeId }
  /** The peer has asked for a write or a read on behalf of its callers. */
  | { readonly type: 'peer-waits'; readonly peer: NodeId }
  /** The user wants an election now. */
  | { readonly type: 'elect' }
  /** The user wants a heartbeat round now. */
  | { readonly type: 'heartbeat' }
  /** Purge the log up to here, as far as a snapshot allows. */
  | { readonly type: 'purge'; readonly upToIndex: LogIndex }
  /** Give up leadership without a successor (a hanging disk). */
  | { readonly type: 'step-down' }
  /** An operator accepts that committed entries may be lost: clear the loss mark. */
  | { readonly type: 'accept-log-loss' }
  /** An operator accepts the jump of the wall clocks that this leader is holding back. */
  | { readonly type: 'accept-clock-jump' }
  /** Runtime switches, as openraft's `RuntimeConfigHandle`. */
  | { readonly type: 'switch'; readonly tick: boolean; readonly heartbeat: boolean; readonly elect: boolean };
