/** The Raft algorithm as a function: its caller executes the effects in order and reports back with inputs. */

import type { Effect } from './effect.ts';
import { advanceChange, handleChangeMembership, handleInitialize } from './handler/change-membership.ts';
import {
  finishInstallation,
  handleSnapshotBuilt,
  handleSnapshotOffer,
  handleSnapshotReceived,
  handleSnapshotSendFailed,
  purge,
  purgeWhenSent,
  refuseSnapshot,
  refuseSnapshotOffer,
} from './handler/install-snapshot.ts';
import { handleMessage } from './handler/message.ts';
import { handlePropose } from './handler/propose.ts';
import { advanceReads, handleRead } from './handler/read-index.ts';
import { handleSwitch, handleTick, nextDeadlineMs } from './handler/tick.ts';
import { abandonTransfer, advanceTransfer, handleTransfer } from './handler/transfer.ts';
import type { LogId, LogIndex, NodeId } from './ids.ts';
import type { Input, StepTime } from './input.ts';
import { assertNever, checkState, type Watermark } from './invariants.ts';
import { sendCommitNotices, startRound } from './leader/heartbeat-round.ts';
import type { Leader } from './leader/leader.ts';
import { leaseUntilMs, quorumContactMs } from './leader/lease.ts';
import { onPeerWaits, sendAppends } from './leader/replication.ts';
import type { SnapshotOffer } from './message.ts';
import type { CoreOptions } from './options.ts';
import { Outbox } from './outbox.ts';
import { campaign, countOwnVote } from './role/candidate.ts';
import { commitAcknowledged } from './role/commit.ts';
import { becomeFollower, bumpTerm, isOnlyLeader } from './role/follower.ts';
import { clearLossMark, clearLossMarkIfRefilled } from './role/log-loss.ts';
import { acceptClockJump, clockSkewMs } from './role/log-time.ts';
import { isLeaderLive } from './role/transition.ts';
import { type Core, createState, type InitialState } from './state.ts';
import { type PeerStatus, peersOf, Status } from './status.ts';

/** The inputs that come from the runtime's loops or from the user, other than requests. */
type ControlInput = Extract<
  Input,
  {
    type:
      | 'snapshot-send-failed'
      | 'replicated'
      | 'peer-unreachable'
      | 'peer-waits'
      | 'elect'
      | 'heartbeat'
      | 'step-down'
      | 'switch'
      | 'purge'
      | 'accept-log-loss'
      | 'accept-clock-jump';
  }
>;

/** The algorithm of one node: inputs and the time go in, effects come out. Nothing in it waits, or reads a clock. */
export class RaftCore {
  readonly #core: Core;
  readonly #watermark: Watermark;
  #violation: Error | null = null;
  /** Built lazily, once per batch. */
  #status: Status | null = null;

  constructor(options: CoreOptions, initial: InitialState, time: StepTime) {
    const state = createState(options, initial, time.nowMs);
    this.#core = { options, state, out: new Outbox(state.durable, state.log.lastIndex), time };
    this.#watermark = { term: 0, commitIndex: 0, appliedIndex: 0, purgedIndex: 0 };
    checkState(state, this.#watermark);
  }

  get status(): Status {
    this.#status ??= new Status(this.#core.state);
    return this.#status;
  }

  // Cheaper than `status`, for what every turn needs.

  get isLeader(): boolean {
    return this.#core.state.role.name === 'leader';
  }

  /** Also `null` if this node does not know the leader's address. */
  get leaderId(): NodeId | null {
    const { leaderId, membership } = this.#core.state;
    return leaderId !== null && membership.effective.membership.nodes.has(leaderId) ? leaderId : null;
  }

  get lastIndex(): LogIndex {
    return this.#core.state.log.lastIndex;
  }

  get durableIndex(): LogIndex {
    return this.#core.state.durableIndex;
  }

  get commitIndex(): LogIndex {
    return this.#core.state.commitIndex;
  }

  /** What the leader has committed, as far as this node was told; its own log may end before that. */
  get knownCommitIndex(): LogIndex {
    const { commitIndex, leaderCommitIndex } = this.#core.state;
    return this.isLeader ? commitIndex : Math.max(commitIndex, leaderCommitIndex);
  }

  /** The last index that is durable here and sent to all peers lagging by less than `entriesMax`. */
  dispatchedIndex(entriesMax: number): LogIndex {
    let index = this.durableIndex;
    for (const { nextIndex } of this.#leader()?.progress.values() ?? []) {
      index = this.durableIndex - nextIndex < entriesMax ? Math.min(index, nextIndex - 1) : index;
    }
    return index;
  }

  /** Does it know any membership, even one that it has left? */
  get isInCluster(): boolean {
    return this.#core.state.membership.effective.membership.nodes.size > 0;
  }

  /** Is progress blocked on a local write? If not, a finished write does not need a turn. */
  get awaitsDisk(): boolean {
    const { role, ownVoteSeq, installing, initializing } = this.#core.state;
    return role.name === 'leader' || ownVoteSeq !== null || installing !== null || initializing !== null;
  }

  /** What a leader knows of its peers; empty on other nodes. */
  peers(): ReadonlyMap<NodeId, PeerStatus> {
    return peersOf(this.#leader());
  }

  /** Is this very entry in the log, or the last that was purged? */
  hasEntry(entry: LogId): boolean {
    return this.#core.state.log.has(entry);
  }

  /** The bytes in `[fromIndex, toIndex)`, not counting entries from before this process started. */
  logBytesBetween(fromIndex: LogIndex, toIndex: LogIndex = this.#core.state.log.lastIndex + 1): number {
    return this.#core.state.sizes.knownBytesBetween(fromIndex, toIndex);
  }

  /** When to send `tick`, in monotonic ms; may be earlier than needed, never later. */
  get deadlineMs(): number {
    return nextDeadlineMs(this.#core);
  }

  /** Something is due at the next step, whatever its input: send `tick` soon if nothing else arrives. */
  get hasNotice(): boolean {
    const { role } = this.#core.state;
    return role.name === 'leader' && role.leader.isNoticeDue;
  }

  /** Monotonic ms until which no other leader can exist; `-Infinity` when unknown. For leaders. */
  leaseUntilMs(): number {
    const { role } = this.#core.state;
    return role.name === 'leader' ? leaseUntilMs(this.#core, role.leader) : Number.NEGATIVE_INFINITY;
  }

  /** When a quorum was last heard, monotonic ms; `null` on nodes that do not lead. */
  quorumContactMs(nowMs: number): number | null {
    const { role } = this.#core.state;
    if (role.name !== 'leader') {
      return null;
    }
    return Math.min(nowMs, quorumContactMs({ ...this.#core, time: { nowMs, wallMs: 0 } }, role.leader));
  }

  /** How far the time in the log is ahead of this node's wall clock, ms; negative if it is behind. */
  clockSkewMs(time: StepTime): number {
    return clockSkewMs(this.#core.state, time);
  }

  /** The jump of the voters' wall clocks that this leader is holding back, ms; 0 if none, and on other nodes. */
  get heldClockJumpMs(): number {
    return this.#leader()?.time.heldJumpMs ?? 0;
  }

  /** One input alone, as `stepAll` takes it. */
  step(input: Input, time: StepTime): Effect[] {
    return this.stepAll([input], time);
  }

  /**
   * Steps all inputs as one batch: one write, and for each peer the fewest messages. After a throw the state can't be
   * trusted any more: every later step throws the same.
   */
  stepAll(inputs: readonly Input[], time: StepTime): Effect[] {
    if (this.#violation !== null) {
      throw this.#violation;
    }
    try {
      return this.#stepAll(inputs, time);
    } catch (error) {
      this.#violation = error instanceof Error ? error : new Error(String(error));
      throw this.#violation;
    }
  }

  #stepAll(inputs: readonly Input[], time: StepTime): Effect[] {
    this.#core.time = time;
    this.#status = null;
    const wasNoticeDue = this.hasNotice;
    for (const input of inputs) {
      this.#handle(input);
      checkState(this.#core.state, this.#watermark);
    }
    this.#settle(wasNoticeDue);
    checkState(this.#core.state, this.#watermark);
    return this.#core.out.take();
  }

  /** What a leader does once per batch, after all inputs are known. */
  #settle(wasNoticeDue: boolean): void {
    const core = this.#core;
    let leader = this.#leader();
    if (leader === null) {
      return;
    }
    while (commitAcknowledged(core, leader)) {
      advanceChange(core, leader);
    }
    advanceTransfer(core, leader);
    leader = this.#leader();
    if (leader === null) {
      return;
    }
    advanceReads(core, leader);
    if (leader.postponedPurgeIndex !== null) {
      purgeWhenSent(core, leader.postponedPurgeIndex);
    }
    sendAppends(core, leader);
    // Told one batch later, so that the next append can carry it instead.
    if (wasNoticeDue) {
      sendCommitNotices(core, leader);
    }
  }

  #leader(): Leader | null {
    const { role } = this.#core.state;
    return role.name === 'leader' ? role.leader : null;
  }

  #handle(input: Input): void {
    const core = this.#core;
    switch (input.type) {
      case 'tick':
        handleTick(core);
        break;
      case 'message':
        handleMessage(core, input.from, input.message, input.replyId);
        break;
      case 'propose':
        handlePropose(core, input.payloads);
        break;
      case 'read':
        handleRead(core, input);
        break;
      case 'change-membership':
        handleChangeMembership(core, input);
        break;
      case 'initialize':
        handleInitialize(core, input);
        break;
      case 'transfer':
        handleTransfer(core, input.id, input.to);
        break;
      case 'persisted':
        handlePersisted(core, input.seq);
        break;
      case 'applied':
        // A replaced state reapplies some entries, which the core already counts as applied.
        if (input.logId.index > core.state.applied.index) {
          core.state.applied = input.logId;
        }
        break;
      case 'snapshot-built':
        handleSnapshotBuilt(core, input.meta);
        break;
      case 'snapshot-offered':
        if (this.#acceptsFrom(input.from, input.offer)) {
          handleSnapshotOffer(core, input.from, input.offer, input.replyId);
        } else {
          refuseSnapshotOffer(core, input.offer, input.replyId);
        }
        break;
      case 'snapshot-received':
        if (this.#acceptsFrom(input.from, input.offer)) {
          handleSnapshotReceived(core, input.from, input.offer, input.replyId);
        } else {
          refuseSnapshot(core, input.from, input.offer, input.replyId);
        }
        break;
      default:
        this.#control(input);
        break;
    }
  }

  #control(input: ControlInput): void {
    const core = this.#core;
    const leader = this.#leader();
    switch (input.type) {
      case 'snapshot-send-failed':
        if (leader !== null) {
          handleSnapshotSendFailed(core, leader, input.to, input.epoch);
        }
        break;
      case 'replicated':
        leader?.progress.get(input.to)?.onSent(input);
        break;
      case 'peer-unreachable':
        abandonTransfer(core, input.peer);
        if (leader !== null) {
          pausePeer(leader, input.peer);
        }
        break;
      case 'peer-waits':
        onPeerWaits(core, leader?.progress.get(input.peer));
        break;
      case 'elect':
        // A manual election must keep the promise to a live leader, too.
        if (leader === null && !isLeaderLive(core)) {
          campaign(core, { transfer: false });
        }
        break;
      case 'heartbeat':
        if (leader !== null) {
          startRound(core, leader);
        }
        break;
      case 'step-down':
        if (leader !== null) {
          becomeFollower(core, core.state.hardState.term, null);
        }
        break;
      case 'switch':
        handleSwitch(core, input);
        break;
      case 'purge':
        purge(core, input.upToIndex);
        break;
      case 'accept-log-loss':
        clearLossMark(core);
        break;
      case 'accept-clock-jump':
        if (leader !== null) {
          acceptClockJump(core, leader);
          startRound(core, leader);
        }
        break;
      default:
        assertNever(input);
    }
  }

  /** The term rule for snapshot streams (§5.1). */
  #acceptsFrom(from: NodeId, { term }: SnapshotOffer): boolean {
    const core = this.#core;
    const own = core.state.hardState.term;
    if (term < own || (term > own && !bumpTerm(core, from, term))) {
      return false;
    }
    return isOnlyLeader(core, from);
  }
}

/** Messages are being lost: find the position anew, after the peer's next sign of life. */
function pausePeer(leader: Leader, peer: NodeId): void {
  const progress = leader.progress.get(peer);
  if (progress === undefined) {
    return;
  }
  progress.isUnreachable = true;
  if (progress.state === 'snapshot') {
    return;
  }
  progress.becomeProbe(progress.matchIndex + 1);
  progress.isPaused = true;
}

/** Writes became durable: only now does this node count itself. */

export function handlePersisted(core: Core, seq: number): void {
  const { state, out } = core;
  state.durable.complete(seq);
  state.durableIndex = state.durable.index();
  if (state.role.name === 'leader') {
    state.role.leader.isCommitDirty = true;
  }
  if (state.installing !== null && seq >= state.installing.seq) {
    finishInstallation(core);
  }
  clearLossMarkIfRefilled(core);
  if (state.initializing !== null && seq >= state.initializing.seq) {
    const { id } = state.initializing;
    state.initializing = null;
    out.add({ type: 'membership-changed', id, result: state.membership.effective });
    if (state.hardState.term === 0 && !isLeaderLive(core)) {
      campaign(core, { transfer: false });
    }
  }
  if (state.ownVoteSeq !== null && seq >= state.ownVoteSeq) {
    countOwnVote(core);
  }
}
