/** One Raft group at work: its core, what happens to it in order, and whoever waits for that. It does no I/O. */

import type { ConsensusConfig } from '../config.ts';
import type { Effect } from '../core/effect.ts';
import type { LogId, LogIndex, NodeId } from '../core/ids.ts';
import type { Input, StepTime } from '../core/input.ts';
import type { CoreOptions } from '../core/options.ts';
import { RaftCore } from '../core/raft.ts';
import type { RoleName } from '../core/role/role.ts';
import type { InitialState } from '../core/state.ts';
import type { Status } from '../core/status.ts';
import { CorruptionError } from '../errors.ts';
import type { Clock, Timers } from '../ports/clock.ts';
import type { Observer } from '../ports/observer.ts';
import type { Random } from '../ports/random.ts';
import { Backlog } from './backlog.ts';
import { Calls } from './calls.ts';
import { Changes } from './changes.ts';
import { Mailbox } from './mailbox.ts';
import type { Proposal } from './proposals.ts';
import { Proposals } from './proposals.ts';
import { Reads } from './reads.ts';
import type { LeaderHint } from './refusal-error.ts';

export interface GroupParts {
  readonly nodeId: NodeId;
  readonly config: ConsensusConfig;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
  readonly observer: Observer;
  readonly instanceId: string;
  readonly hint: () => LeaderHint;
  /** Throws for a request that must not be appended. */
  readonly check: (payload: Uint8Array) => void;
  /** Brings a request to the leader, which is another node. */
  readonly forward: (proposal: Proposal) => void;
  readonly appliedIndex: () => LogIndex;
  /** Reads may see the state as it is after this entry; `null` while others are being applied. */
  readonly wholeIndex: () => LogIndex | null;
  /** There is something for the next turn. */
  readonly onMail: () => void;
}

/** What the group answers by itself: somebody on this node asked for it. */
type Answer = Extract<
  Effect,
  {
    type:
      | 'proposed'
      | 'read-granted'
      | 'read-refused'
      | 'membership-changed'
      | 'membership-refused'
      | 'transfer-done'
      | 'transfer-refused'
      | 'snapshot-verdict';
  }
>;

/** What needs a disk, a peer, a state machine, or somebody who listens. */
export type HostEffect = Exclude<Effect, Answer>;

export class Group {
  readonly backlog: Backlog;
  readonly calls: Calls;
  readonly proposals: Proposals;
  readonly reads: Reads;
  readonly changes: Changes;
  readonly core: RaftCore;
  readonly #onMail: () => void;
  readonly #mailbox = new Mailbox();
  #role: RoleName = 'follower';
  #isStopped = false;

  constructor(parts: GroupParts, initial: InitialState) {
    const { nodeId, instanceId, config, clock, random, hint, check, forward, appliedIndex, wholeIndex, onMail } = parts;
    const options = { ...config, nodeId, instanceId, random: () => random.next() };
    this.core = startCore(options, initial, { nowMs: clock.nowMs(), wallMs: clock.wallMs() });
    this.#onMail = onMail;
    // The core hears of what is applied only now and then.
    const settledIndex = (): LogIndex => Math.min(appliedIndex(), this.core.durableIndex);
    this.backlog = new Backlog({ clock, config, settledIndex, log: this.core });
    this.calls = new Calls({ ...parts, backlog: this.backlog });
    const { calls } = this;
    const post = (input: Input): void => this.post(input);
    this.proposals = new Proposals({
      calls,
      hint,
      check,
      forward,
      post: (proposal) => {
        this.#mailbox.propose(proposal);
        onMail();
      },
    });
    this.reads = new Reads({ nodeId, calls, post, wholeIndex });
    this.changes = new Changes({ nodeId, calls, post });
  }

  /** What the core shows of itself. */
  get status(): Status {
    return this.core.status;
  }

  post(input: Input): void {
    this.#mailbox.post(input);
    this.#onMail();
  }

  /** For news that nobody waits for: it is stepped with whatever comes next. */
  postQuietly(input: Input): void {
    this.#mailbox.post(input);
  }

  /** The state machine has everything up to here. */
  onApplied(applied: LogId): void {
    this.proposals.onApplied(applied);
    this.backlog.onApplied(applied.index, this.core.knownCommitIndex);
    this.postQuietly({ type: 'applied', logId: applied });
  }

  /** A leader lets another voter take over, if there is one. */
  giveUpLeading(): void {
    const { nodeId, membership } = this.status;
    if (membership.membership.configs.some((voters) => voters.some((id) => id !== nodeId))) {
      this.post({ type: 'step-down' });
    }
  }

  /**
   * Steps everything that came since the last time as one batch: one write, and one message for each peer. Answers those
   * who wait, and hands the rest to `execute`, in the order of the core.
   */
  step(time: StepTime, execute: (effect: HostEffect) => void): void {
    const inputs = this.#mailbox.take(this.proposals, this.calls.requestCount);
    if (this.#mailbox.hasMail) {
      this.#onMail();
    }
    for (const effect of this.core.stepAll(inputs, time)) {
      // What was executed before may have stopped the node.
      if (this.#isStopped) {
        return;
      }
      this.#bring(effect, execute);
    }
  }

  /** Ends every call. */
  stop(error: Error): void {
    this.#isStopped = true;
    this.calls.stop(error);
  }

  #bring(effect: Effect, execute: (effect: HostEffect) => void): void {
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
      case 'read-refused':
        this.reads.onRefused(effect);
        break;
      case 'membership-changed':
      case 'membership-refused':
      case 'transfer-done':
      case 'transfer-refused':
        this.changes.onEffect(effect);
        break;
      case 'snapshot-verdict':
        this.calls.resolve(effect.replyId, effect.verdict);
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
    throw new CorruptionError(
      `log, state and snapshot do not fit together: ${problem}; restore this node from a backup, or remove it from the cluster and add it as new`,
      error,
    );
  }
}
