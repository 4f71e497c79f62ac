/** The view of the core on which the rest of the library bases its decisions. */
import { type LogId, type LogIndex, logId, type NodeId, type Term } from './ids.ts';
import type { Leader } from './leader/leader.ts';
import type { ProgressState } from './leader/progress.ts';
import type { StoredMembership } from './membership/membership.ts';
import type { RoleName } from './role/role.ts';
import type { CoreState } from './state.ts';

/** The node after one batch of inputs. It never changes: the next batch makes a new one. */
export class Status {
  readonly nodeId: NodeId;
  readonly role: RoleName;
  readonly term: Term;
  readonly votedFor: NodeId | null;
  /** The loss mark; see `HardState`. */
  readonly lostUpTo: LogId | null;
  /** The leader that the node follows, possibly itself; `null` when it knows none. */
  readonly leaderId: NodeId | null;
  /** The end of the log; `purged` when that is empty. */
  readonly last: LogId;
  /** How much of the log is on this node's disk. */
  readonly durableIndex: LogIndex;
  readonly committed: LogId;
  readonly snapshot: LogId;
  readonly purged: LogId;
  /** In effect since it is in the log, committed or not (§6). */
  readonly membership: StoredMembership;
  readonly committedMembership: StoredMembership;
  /** The entry that this leader appended first (§8); `null` on nodes that do not lead. */
  readonly blankIndex: LogIndex | null;
  /** Would this leader refuse a change of the membership, since another one or its own first entry is not committed? */
  readonly isChanging: boolean;
  /** Is leadership on its way from this node to another? */
  readonly isTransferring: boolean;
  /** Has the leader found where this log agrees with its own? */
  readonly isMatched: boolean;
  /** The commit index that a leader last sent; 0 before any. */
  readonly leaderCommitIndex: LogIndex;
  /** The leader's commit index when contact with it was made or restored; `null` while unknown. */
  readonly catchUpIndex: LogIndex | null;
  /** When the node last had a reason not to campaign, in monotonic ms. */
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
    this.isChanging =
      this.blankIndex !== null && (membership.effective !== membership.committed || commitIndex < this.blankIndex);
    this.isTransferring = state.transfer !== null;
    this.isMatched = state.isMatched;
    this.leaderCommitIndex = state.leaderCommitIndex;
    this.catchUpIndex = state.catchUpIndex;
    this.electionResetMs = state.electionResetMs;
    this.#state = state;
    Object.freeze(this);
  }

  /** The state itself, which changes with every step: for tests and for the simulator only. */
  static stateOf(status: Status): Readonly<CoreState> {
    return status.#state;
  }
}

/** What a leader knows of a member, or of a removed one that it still has to inform. */
export interface PeerStatus {
  /** The last entry that the peer holds durably; 0 = none. */
  readonly matchIndex: LogIndex;
  readonly state: ProgressState;
  /** When it was last heard, in monotonic ms. */
  readonly contactMs: number;
  readonly isMember: boolean;
  /** The peer may have lost entries that it acknowledged, and has not received all of them again. */
  readonly isRecovering: boolean;
}

export function peersOf(leader: Leader | null): ReadonlyMap<NodeId, PeerStatus> {
  const peers = new Map<NodeId, PeerStatus>();
  for (const [peer, { matchIndex, state, contactMs, removedAt, isRecovering }] of leader?.progress ?? []) {
    peers.set(peer, { matchIndex, state, contactMs, isMember: removedAt === null, isRecovering });
  }
  return peers;
}
