/** What a node knows: the whole state of the core, changed only inside a step. */
import type { HardState } from './hard-state.ts';
import type { LogId, LogIndex, NodeId, Term } from './ids.ts';
import type { StepTime } from './input.ts';
import { LogIds } from './log/log-ids.ts';
import { LogSizes } from './log/log-sizes.ts';
import { type StoredMembership, voterIds } from './membership/membership.ts';
import { MembershipState } from './membership/membership-state.ts';
import type { SnapshotMeta } from './message.ts';
import type { CoreOptions } from './options.ts';
import { DurableLog, type Outbox } from './outbox.ts';
import type { Role } from './role/role.ts';

/** What was found in the stores at start. */
export interface InitialState {
  readonly hardState: HardState;
  /** The log's term boundaries: the first LogId of each run of equal terms after `purged`. */
  readonly boundaries: readonly LogId[];
  readonly purged: LogId;
  readonly last: LogId;
  readonly committed: LogId;
  readonly applied: LogId;
  readonly snapshot: LogId;
  /** The membership of the applied state. */
  readonly membership: StoredMembership;
  /** Found in the log after the applied state, oldest first. */
  readonly logMemberships: readonly StoredMembership[];
  /** `timeMs` of the last entry. */
  readonly lastTimeMs: number;
}

/**
 * ```text
 *   purged <= applied <= commit <= last        snapshot <= applied        durable <= last
 * ```
 * `commit` may be ahead of `durable`: the other voters hold what this disk does not yet.
 * While a snapshot is being installed it counts as applied.
 */
export interface CoreState {
  readonly nodeId: NodeId;
  /** The term never decreases (I2); within one, the vote is given once and not taken back (§5.2). */
  hardState: HardState;
  /** `leader` only with the votes of a quorum in this term (§5.2). */
  role: Role;
  /** The leader followed in this term; `null` while none is known or it campaigns. A leader follows itself (I8). */
  leaderId: NodeId | null;
  /** The last non-null `leaderId` of this term, against which other claims are checked (I1). */
  termLeaderId: NodeId | null;
  /** The last term in which this process was the leader; 0 if none. */
  lastLedTerm: Term;
  /** Identifies the current loss mark to the leader, so that a delayed heartbeat cannot lower it; 0 until one is sent. */
  recoveryId: number;
  /** Its last term is at most the current one (I7). */
  readonly log: LogIds;
  /** Ends where `log` ends. It may lack the sizes of older entries. */
  readonly sizes: LogSizes;
  /** Tracks the pending writes; `durableIndex` always equals its `index()`. */
  readonly durable: DurableLog;
  /** At most the end of the log (I6); goes back when entries are replaced. */
  durableIndex: LogIndex;
  /** Never decreases (I3); at most the end of the log (I6). */
  commitIndex: LogIndex;
  /** Never decreases (I4); at most `commitIndex` (I5). */
  applied: LogId;
  /** The newest snapshot. Neither it nor the purged index exceeds `applied` (I5). */
  snapshot: LogId;
  /** The snapshot that is being installed, until the write `seq` is done. */
  installing: { readonly meta: SnapshotMeta; readonly seq: number } | null;
  /**
   * The log is known to match this term's leader up to here. A follower commits no further. Reset to `commitIndex` in
   * each new term.
   */
  verifiedIndex: LogIndex;
  /** Did the last heartbeat carry a commit index, as it does once the leader has matched this log? Starts `true`. */
  isMatched: boolean;
  /** The commit index that a leader last sent, which may exceed this log; 0 before any. The algorithm ignores it. */
  leaderCommitIndex: LogIndex;
  /** The first `leaderCommitIndex` since contact with the current leader was made or restored; `null` while unknown. */
  catchUpIndex: LogIndex | null;
  /** At least the `timeMs` of the last entry. Never decreases, even when the log is truncated. */
  lastTimeMs: number;
  /** The cluster clock (see `log-time.ts`), as its offset from this node's monotonic clock; `null` while unknown. */
  clusterOffsetMs: number | null;
  /** The effective one is the newest in the log or snapshot; the committed one is at most `commitIndex`. */
  readonly membership: MembershipState;
  /** This node has promised not to vote or campaign until then, unless its leader asks. Never decreases. */
  promisedUntilMs: number;
  /** When the election timer was last reset; never in the future. */
  electionResetMs: number;
  /** Drawn from [`electionTimeoutMinMs`, `electionTimeoutMaxMs`) (§5.2). */
  electionTimeoutMs: number;
  /** The write that makes a candidate's own vote durable; `null` once that is done, or on becoming a follower. */
  ownVoteSeq: number | null;
  /** Set from `initialize` until its write is durable. The election timer does not fire meanwhile. */
  initializing: { readonly id: number; readonly seq: number } | null;
  /** The one transfer that this node has started. It may outlast the leadership, but is settled before the next. */
  transfer: OutgoingTransfer | null;
  /** These three change only with the `switch` input. */
  tickEnabled: boolean;
  heartbeatEnabled: boolean;
  electEnabled: boolean;
}

/** Leadership on its way to `to`. */
export interface OutgoingTransfer {
  /** `null` when the leader itself decided, because it is being removed. */
  readonly id: number | null;
  readonly to: NodeId;
  readonly deadlineMs: number;
  /** Set once the target holds the whole log; never reset. */
  timeoutNowSent: boolean;
}

/** Turns what the stores held into the state a node starts with. */

/**
 * Throws a `RangeError` when the applied entry is not in the log: the log must be discarded first, as the state proves
 * what was committed.
 *
 * Every node starts as follower or learner: a stored vote for itself is no candidacy, and a stored leadership is over.
 * Any promise it may have made to a leader restarts in full.
 */
export function createState(options: CoreOptions, init: InitialState, nowMs: number): CoreState {
  const { nodeId, instanceId, electionTimeoutMinMs, electionTimeoutMaxMs, random } = options;
  const log = new LogIds({ purged: init.purged, boundaries: init.boundaries, last: init.last });
  const { term, index } = init.applied;
  if (!log.has(init.applied)) {
    throw new RangeError(`the applied entry ${term}:${index} is not in the log`);
  }
  // The committed LogId may be newer than the log, or than the entries at its end that were about to be replaced.
  const committedIndex = log.has(init.committed) ? init.committed.index : 0;
  const commitIndex = Math.min(Math.max(committedIndex, init.applied.index), init.last.index);
  const membership = new MembershipState(init.membership, init.logMemberships);
  membership.commitTo(commitIndex);
  return {
    nodeId,
    hardState: hardStateOf(init),
    role: { name: membership.isVoter(nodeId, instanceId) ? 'follower' : 'learner' },
    leaderId: null,
    termLeaderId: null,
    lastLedTerm: 0,
    recoveryId: 0,
    log,
    sizes: new LogSizes(init.last.index),
    durable: new DurableLog(init.last.index),
    durableIndex: init.last.index,
    commitIndex,
    applied: init.applied,
    snapshot: init.snapshot,
    installing: null,
    verifiedIndex: commitIndex,
    isMatched: true,
    leaderCommitIndex: 0,
    catchUpIndex: null,
    lastTimeMs: init.lastTimeMs,
    clusterOffsetMs: null,
    membership,
    promisedUntilMs: mayHavePromised(init.hardState, membership, nodeId)
      ? nowMs + init.hardState.promiseMs
      : Number.NEGATIVE_INFINITY,
    electionResetMs: nowMs,
    electionTimeoutMs: electionTimeoutMinMs + Math.floor(random() * (electionTimeoutMaxMs - electionTimeoutMinMs)),
    ownVoteSeq: null,
    initializing: null,
    transfer: null,
    tickEnabled: options.enableTick,
    heartbeatEnabled: options.enableHeartbeat,
    electEnabled: options.enableElect,
  };
}

/**
 * With a slow log store, a state or snapshot may become durable before the term of its last entry. The node sent
 * nothing in that term, so no vote is forgotten. A log without its term is different: there the term was lost.
 */
function hardStateOf({ hardState, purged, last }: InitialState): HardState {
  const isOnlyState = last.index === purged.index;
  return isOnlyState && last.term > hardState.term ? { ...hardState, term: last.term, votedFor: null } : hardState;
}

/**
 * A node in any term may have followed its leader, even after voting for itself. The exception is a sole voter that
 * voted for itself after becoming that: nobody else could win, so it restarts without delay.
 */
function mayHavePromised({ term, votedFor }: HardState, membership: MembershipState, nodeId: NodeId): boolean {
  const { effective } = membership;
  const voters = voterIds(effective.membership);
  const isOnlyVoter = voters.length === 1 && voters[0] === nodeId;
  return term > 0 && !(isOnlyVoter && votedFor === nodeId && term > effective.logId.term);
}

/** What every handler works with: the state, the options, the time of the step, and where effects go. */

export interface Core {
  readonly options: CoreOptions;
  readonly state: CoreState;
  readonly out: Outbox;
  /** The time of the current step. */
  time: StepTime;
}
