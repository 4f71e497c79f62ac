/** Read-only views of the core's state, for the rest of the library. */

import { type LogId, type LogIndex, logId, type NodeId, type Term } from './ids.ts';
import type { Leader } from './leader/leader.ts';
import type { ProgressState } from './leader/progress.ts';
import type { StoredMembership } from './membership/membership.ts';
import type { RoleName } from './role/role.ts';
import type { CoreState } from './state.ts';

/** An immutable view of a node after one batch of inputs. */
export class Status {
  readonly nodeId: NodeId;
  readonly role: RoleName;
  readonly term: Term;
  readonly votedFor: NodeId | null;
  /** The loss mark; see `HardState`. */
  readonly lostUpTo: LogId | null;
  /** The current leader, possibly this node; `null` if unknown. */
  readonly leaderId: NodeId | null;
  /** The last entry; equals `purged` if the log is empty. */
  readonly last: LogId;
  /** The index up to which the log is durable on this node. */
  readonly durableIndex: LogIndex;
  readonly committed: LogId;
  readonly snapshot: LogId;
  readonly purged: LogId;
  /** The effective membership: the latest in the log, whether committed or not (§6). */
  readonly membership: StoredMembership;
  readonly committedMembership: StoredMembership;
  /** The index of this leader's blank entry (§8); `null` on other nodes. */
  readonly blankIndex: LogIndex | null;
  /** True if this leader cannot start a membership change, because another change or its blank entry is uncommitted. */
  readonly isChanging: boolean;
  /** True while this node is transferring leadership. */
  readonly isTransferring: boolean;
  /** The latest heartbeat round that this leader has started; 0 on other nodes. */
  readonly heartbeatRound: number;
  /** True if the leader has found the point at which this node's log matches its own. */
  readonly isMatched: boolean;
  /** The commit index that a leader last sent; 0 before any. */
  readonly leaderCommitIndex: LogIndex;
  /** The leader's commit index when contact with it was made or restored; `null` while unknown. */
  readonly catchUpIndex: LogIndex | null;
  /** When the election timer was last reset, in monotonic milliseconds. */
  readonly electionResetMs: number;
  readonly #state: CoreState;

  constructor(state: CoreState) {
    const { role, hardState, log, commitIndex, membership } = state;
    this.nodeId = state.nodeId;
    this.role = role.name;
    this.term = hardState.term;
    this.votedFor = hardState.votedFor;
    this.lostUpTo = hardState.lostUpTo;
    this.leaderId = state.leaderId;
    this.last = log.lastLogId();
    this.durableIndex = state.durableIndex;
    this.committed = logId(log.termAt(commitIndex) ?? log.purged.term, commitIndex);
    this.snapshot = state.snapshot;
    this.purged = log.purged;
    this.membership = membership.effective;
    this.committedMembership = membership.committed;
    this.blankIndex = role.name === 'leader' ? role.leader.blankIndex : null;
    this.isChanging = role.name === 'leader' && blocksChange(state, role.leader);
    this.heartbeatRound = role.name === 'leader' ? role.leader.rounds.current : 0;
    this.isTransferring = state.transfer !== null;
    this.isMatched = state.isMatched;
    this.leaderCommitIndex = state.leaderCommitIndex;
    this.catchUpIndex = state.catchUpIndex;
    this.electionResetMs = state.electionResetMs;
    this.#state = state;
    Object.freeze(this);
  }

  /** Returns the underlying state, which changes with every step. Only for tests and the simulator. */
  static stateOf(status: Status): Readonly<CoreState> {
    return status.#state;
  }
}

function blocksChange({ membership, commitIndex }: CoreState, leader: Leader): boolean {
  const hasUncommittedChange = membership.effective !== membership.committed;
  return hasUncommittedChange || commitIndex < leader.blankIndex || leader.unconfirmedChange !== null;
}

/** The leader's view of a member, or of a removed member that has not yet learned of its removal. */
export interface PeerStatus {
  /** The last index that is durable on the peer; 0 if none is known. */
  readonly matchIndex: LogIndex;
  readonly state: ProgressState;
  /** When the peer last responded, in monotonic milliseconds. */
  readonly contactMs: number;
  /** The latest heartbeat round to which it has responded. */
  readonly ackedRound: number;
  readonly isMember: boolean;
  /** The peer may have lost entries that it acknowledged, and has not received all of them again. */
  readonly isRecovering: boolean;
}

export function peersOf(leader: Leader | null): ReadonlyMap<NodeId, PeerStatus> {
  const peers = new Map<NodeId, PeerStatus>();
  for (const [peer, { matchIndex, state, contactMs, ackedRound, removedAt, isRecovering }] of leader?.progress ?? []) {
    peers.set(peer, { matchIndex, state, contactMs, ackedRound, isMember: removedAt === null, isRecovering });
  }
  return peers;
}
