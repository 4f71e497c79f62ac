/** One Raft group at work: its core, what happens to it in order, and whoever waits for that. It does no I/O. */

import { ApplyQueue, type ApplyQueueParts } from '../apply/apply-queue.ts';
import { CorruptionError, NoClusterError } from '../base/errors.ts';
import type { ConsensusConfig } from '../config.ts';
import type { Effect } from '../core/effect.ts';
import type { LogIndex, NodeId } from '../core/ids.ts';
import type { Input, StepTime } from '../core/input.ts';
import type { CoreOptions } from '../core/options.ts';
import { RaftCore } from '../core/raft.ts';
import type { RoleName } from '../core/role/role.ts';
import type { InitialState } from '../core/state.ts';
import type { Status } from '../core/status.ts';
import type { Clock, Random, Timers } from '../ports/clock.ts';
import type { Observer } from '../ports/telemetry.ts';
import { CORRUPTION_HINT } from '../storage/file-io.ts';
import { AdmissionControl } from './admission.ts';
import { type CallKind, Calls, IndexWaiters } from './calls.ts';
import { Changes } from './changes.ts';
import { InputQueue } from './input-queue.ts';
import { type Proposal, Proposals } from './proposals.ts';
import { Reads } from './reads.ts';
import type { LeaderHint } from './rejection-error.ts';

/** What a group asks of the loops around it in the midst of a call. Everything else it tells them by effects. */
interface GroupHooks {
  /** Names the leader, and where it is now. */
  readonly hint: () => LeaderHint;
  /** Throws for a request that must not be appended. */
  readonly check: (payload: Uint8Array) => void;
  /** Brings a request to the leader, which is another node. */
  readonly forward: (proposal: Proposal) => void;
  /** There is something for the next turn. */
  readonly onInput: () => void;
}

export interface GroupParts extends GroupHooks, Pick<ApplyQueueParts, 'stateMachine'> {
  readonly nodeId: NodeId;
  readonly config: ConsensusConfig;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
  readonly observer: Observer;
  readonly instanceId: string;
}

/** What the group answers by itself: somebody on this node asked for it. */
type Answer = Extract<
  Effect,
  {
    type:
      | 'proposed'
      | 'read-granted'
      | 'read-rejected'
      | 'membership-changed'
      | 'membership-rejected'
      | 'transfer-done'
      | 'transfer-rejected'
      | 'snapshot-decision';
  }
>;

/** What needs a disk, a peer, a state machine, or somebody who listens. */
export type ExternalEffect = Exclude<Effect, Answer>;

/** The core without a way to step it. */
export type CoreView = Omit<RaftCore, 'step' | 'stepAll'>;

const DURABLE: CallKind = Object.freeze({ what: 'writing the log to disk' });

export class Group {
  readonly admission: AdmissionControl;
  readonly calls: Calls;
  readonly proposals: Proposals;
  readonly reads: Reads;
  readonly changes: Changes;
  readonly applyQueue: ApplyQueue;
  /** For figures that are asked for in every turn, or that depend on an argument. The rest is in `status`. */
  readonly core: CoreView;
  readonly #core: RaftCore;
  readonly #durableWaiters: IndexWaiters;
  readonly #onInput: () => void;
  readonly #mailbox = new InputQueue();
  #role: RoleName = 'follower';
  #isStopped = false;

  constructor(parts: GroupParts, initial: InitialState) {
    const { nodeId, instanceId, config, clock, timers, random, observer, stateMachine } = parts;
    const { hint, check, forward, onInput } = parts;
    const options = { ...config, nodeId, instanceId, random: () => random.next() };
    this.#core = startCore(options, initial, { nowMs: clock.nowMs(), wallMs: clock.wallMs() });
    this.core = this.#core;
    this.#onInput = onInput;
    const applyQueue = new ApplyQueue({ stateMachine, log: this.core }, initial.applied);
    const settledIndex = (): number => applyQueue.settledIndex;
    this.applyQueue = applyQueue;
    this.admission = new AdmissionControl({ clock, config, settledIndex, log: this.core });
    this.calls = new Calls({ clock, timers, config, observer, hint, admission: this.admission });
    const { calls } = this;
    this.#durableWaiters = new IndexWaiters(calls);
    const post = (input: Input): void => this.post(input);
    this.proposals = new Proposals({
      calls,
      hint,
      check,
      forward,
      post: (proposal) => {
        this.#mailbox.propose(proposal);
        onInput();
      },
    });
    this.reads = new Reads({ nodeId, calls, post, readableIndex: () => applyQueue.readableIndex });
    this.changes = new Changes({ nodeId, calls, post });
  }

  /** What the core shows of itself. */
  get status(): Status {
    return this.core.status;
  }

  post(input: Input): void {
    this.#mailbox.post(input);
    this.#onInput();
  }

  /** A write is durable. A leader needs to hear that now; a follower only when it waits for something. */
  onPersisted(seq: number): void {
    this.#mailbox.post({ type: 'persisted', seq });
    if (this.core.awaitsDisk || !this.#durableWaiters.isEmpty || this.applyQueue.isHeldBack) {
      this.#onInput();
    }
  }

  /** The apply queue has moved. That is not worth a turn: the core hears of it with whatever comes next. */
  onApplied(): void {
    const { applied, readableIndex } = this.applyQueue;
    this.proposals.onApplied(applied);
    this.admission.onApplied(applied.index, this.core.knownCommitIndex);
    this.#mailbox.post({ type: 'applied', logId: applied });
    this.reads.onApplied(readableIndex ?? 0);
    this.#durableWaiters.advance(this.applyQueue.settledIndex);
  }

  /**
   * Resolves when all entries up to `index` are applied and durable in this node's log. An entry can be committed and applied before this node's own disk has it. A snapshot must wait here before it is published; otherwise a crash could leave it ahead of a log that holds different entries at those indexes.
   * @throws the error that stopped the node
   */
  async whenDurable(index: LogIndex): Promise<void> {
    if (this.applyQueue.settledIndex < index) {
      // A follower may have queued the notification of a finished write without scheduling a step.
      this.#onInput();
      await this.#durableWaiters.wait(DURABLE, index, { timeoutMs: Number.MAX_SAFE_INTEGER });
    }
  }

  /** A leader lets another voter take over, if there is one. */
  stepDown(): void {
    const { nodeId, membership } = this.status;
    if (membership.membership.configs.some((voters) => voters.some((id) => id !== nodeId))) {
      this.post({ type: 'step-down' });
    }
  }

  /**
   * Steps everything that came since the last time as one batch: one write, and one message for each peer. Answers those
   * who wait, and hands the rest to `execute`, in the order of the core.
   */
  step(time: StepTime, execute: (effect: ExternalEffect) => void): void {
    this.reads.onTurn();
    const inputs = this.#mailbox.take(this.proposals, time);
    if (this.#mailbox.hasPending) {
      this.#onInput();
    }
    for (const effect of this.#core.stepAll(inputs, time)) {
      // What was executed before may have stopped the node.
      if (this.#isStopped) {
        return;
      }
      this.#bring(effect, execute);
    }
    this.#durableWaiters.advance(this.applyQueue.settledIndex);
  }

  /** Ends every call. */
  stop(error: Error): void {
    this.#isStopped = true;
    this.calls.stop(error);
  }

  #bring(effect: Effect, execute: (effect: ExternalEffect) => void): void {
    switch (effect.type) {
      // The most frequent ones first.
      case 'persist':
      case 'replicate':
      case 'send':
      case 'commit':
        execute(effect);
        break;
      case 'proposed':
        this.proposals.onProposed(effect);
        break;
      case 'read-granted':
        this.reads.onGranted(effect);
        break;
      case 'read-rejected':
        this.reads.onRefused(effect);
        break;
      case 'membership-changed':
      case 'membership-rejected':
      case 'transfer-done':
      case 'transfer-rejected':
        this.changes.onEffect(effect);
        break;
      case 'snapshot-decision':
        this.calls.resolve(effect.replyId, effect.decision);
        break;
      case 'role-changed':
        if (this.#role === 'leader' && effect.role !== 'leader') {
          this.changes.onLeadershipLost();
        }
        this.#role = effect.role;
        execute(effect);
        break;
      default:
        execute(effect);
    }
  }
}

/** Each piece of what the stores hold may be sound, and yet no node can have been like that. */
function startCore(options: CoreOptions, initial: InitialState, time: StepTime): RaftCore {
  try {
    return new RaftCore(options, initial, time);
  } catch (error) {
    const problem = error instanceof Error ? error.message : String(error);
    throw new CorruptionError(`log, state and snapshot do not fit together: ${problem}; ${CORRUPTION_HINT}`, error);
  }
}

/** Does a node belong to a cluster? */

/** `null` for a node that knows a membership, also one that it is no part of any more. */
export function noClusterError(group: Group): NoClusterError | null {
  return group.core.isInCluster ? null : new NoClusterError(group.status.nodeId);
}

/** Nobody elects a leader for such a node, and its empty state is nobody's. */
export function assertInCluster(group: Group): void {
  const error = noClusterError(group);
  if (error !== null) {
    throw error;
  }
}
