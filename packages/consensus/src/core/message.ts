/**
 * What nodes say to each other. One interface a message, every field always present.
 * Sender and target are not part of a message: the envelope of the network carries and checks them.
 */
import type { Entry } from './entry.ts';
import type { LogId, LogIndex, Term } from './ids.ts';
import type { StoredMembership } from './membership/membership.ts';

/** Asks whether an election would be won, without changing anybody's term (thesis §9.6). */
export interface PreVoteRequest {
  readonly type: 'pre-vote-request';
  /** The term the candidate would campaign in: its own plus one. */
  readonly term: Term;
  readonly lastLogId: LogId;
}

/** Would the voter vote for the node that asked? */
export interface PreVoteResponse {
  readonly type: 'pre-vote-response';
  /** The requested term when granted, the voter's own term when refused. */
  readonly term: Term;
  readonly granted: boolean;
  readonly lastLogId: LogId;
  /** As in `VoteResponse`. */
  readonly lostUpTo: LogId | null;
}

/** RequestVote (§5.2, §5.4.1). */
export interface VoteRequest {
  readonly type: 'vote-request';
  readonly term: Term;
  readonly lastLogId: LogId;
  /** The leader asked for this election (thesis §3.10): it overrides the voters' leader lease. */
  readonly transfer: boolean;
}

/** The vote, or a rejection. */
export interface VoteResponse {
  readonly type: 'vote-response';
  readonly term: Term;
  readonly granted: boolean;
  readonly lastLogId: LogId;
  /** The voter's loss mark (see `HardState`), which limits when this vote counts. */
  readonly lostUpTo: LogId | null;
  /** The voter's wall clock, ms: time in the log follows the median of them. */
  readonly clockMs: number;
  /** As in `HeartbeatRequest`. */
  readonly clusterClockMs: number;
}

/** AppendEntries (§5.3). */
export interface AppendRequest {
  readonly type: 'append-request';
  readonly term: Term;
  /** Echoed in the response, so that answers from before a peer's removal are ignored. */
  readonly epoch: number;
  /** The leader's heartbeat round when this was sent; its echo confirms leadership. */
  readonly round: number;
  readonly prevLogId: LogId;
  readonly entries: readonly Entry[];
  readonly commitIndex: LogIndex;
}

/** How far the follower's log agrees. */
export interface AppendResponse {
  readonly type: 'append-response';
  readonly term: Term;
  readonly epoch: number;
  readonly round: number;
  /** The `prevLogId.index` of the request: tells a stale rejection from a current one. */
  readonly prevIndex: LogIndex;
  readonly success: boolean;
  /** On success: everything up to here equals the leader's log and is durable. 0 otherwise. */
  readonly matchIndex: LogIndex;
  /** On conflict: the last position that may still match (etcd's term-based hint). `null` on success. */
  readonly conflictHint: LogId | null;
  /** The responder's last index. */
  readonly lastIndex: LogIndex;
  /** As in `HeartbeatResponse`. */
  readonly promiseMs: number;
}

/** Keeps the lease, confirms leadership, tells the commit index. Waits for no disk, once the term is durable. */
export interface HeartbeatRequest {
  readonly type: 'heartbeat-request';
  readonly term: Term;
  readonly epoch: number;
  readonly round: number;
  /** Never beyond what the follower is known to hold. */
  readonly commitIndex: LogIndex;
  /** The leader's own commit index. It only tells the follower how far behind it is. */
  readonly leaderCommitIndex: LogIndex;
  /**
   * The last entry that the follower has acknowledged to this leader. A follower without it has lost entries. The term
   * is 0 if the leader has purged the entry.
   */
  readonly acknowledged: LogId;
  /** The answer to the follower's `recoveryId`: it cannot have lost an entry after `upTo`. */
  readonly recovery: { readonly id: number; readonly upTo: LogId } | null;
  /** The cluster clock, ms since 1970: the voters' wall clocks without jumps that were held back. 0 if unknown. */
  readonly clusterClockMs: number;
}

/** The follower still follows. */
export interface HeartbeatResponse {
  readonly type: 'heartbeat-response';
  readonly term: Term;
  readonly epoch: number;
  readonly round: number;
  /** How much of its log the follower has checked against this leader; may not be durable yet. */
  readonly verifiedIndex: LogIndex;
  /**
   * The responder will not vote or campaign for this long after receiving the round, even if it restarts; 0 for a
   * leader of an earlier term. Lease reads rely on it (thesis §6.4.1).
   */
  readonly promiseMs: number;
  /** As in `VoteResponse`. */
  readonly clockMs: number;
  /** Not 0 while the follower has a loss mark: asks the leader to replicate to it again. Unique for each loss. */
  readonly recoveryId: number;
}

/** Tells the target of a leadership transfer to campaign at once (thesis §3.10). */
export interface TimeoutNow {
  readonly type: 'timeout-now';
  readonly term: Term;
}

/** The outcome of a snapshot that was offered or streamed (InstallSnapshot, §7). */
export interface SnapshotResponse {
  readonly type: 'snapshot-response';
  readonly term: Term;
  readonly epoch: number;
  /** The node now holds everything up to here, durably; 0 when the snapshot was refused. */
  readonly matchIndex: LogIndex;
}

/** What nodes send to each other. */
export type Message =
  | PreVoteRequest
  | PreVoteResponse
  | VoteRequest
  | VoteResponse
  | AppendRequest
  | AppendResponse
  | HeartbeatRequest
  | HeartbeatResponse
  | TimeoutNow
  | SnapshotResponse;

/** What a snapshot covers. Its bytes live in a snapshot store. */
export interface SnapshotMeta {
  /** Unique for the bytes: two different streams never share an id. */
  readonly id: string;
  readonly lastLogId: LogId;
  /** The wall clock of the last entry that the snapshot covers, ms. */
  readonly lastTimeMs: number;
  readonly membership: StoredMembership;
}

/** What precedes the chunks of a streamed snapshot. */
export interface SnapshotOffer {
  readonly term: Term;
  readonly epoch: number;
  readonly meta: SnapshotMeta;
}
