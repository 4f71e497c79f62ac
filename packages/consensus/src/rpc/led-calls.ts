/** Ends calls of clients that wait on a node that cannot serve them, so that the clients retry at another node. */

import { NotLeaderError } from '../base/errors.ts';
import { whenAborted } from '../base/when-aborted.ts';
import type { Raft } from '../node/raft.ts';
import type { TimerHandle } from '../ports/clock.ts';
import { HEALTH_WARNINGS, type HealthReason } from '../telemetry/health-reason.ts';
import { isCoreLeader } from './leadership.ts';

/** @internal */
export class LedCalls {
  readonly #raft: Raft<unknown, unknown>;
  /** No more than the calls that the network lets be under way. */
  readonly #running = new Set<AbortController>();
  /** One for all calls, while there are any. */
  #timer: TimerHandle | null = null;

  constructor(raft: Raft<unknown, unknown>) {
    this.#raft = raft;
  }

  /**
   * The signal of `work` also aborts, with a NotLeaderError, within a heartbeat interval of the node becoming unready.
   * So what needs no waiting is still answered, except by a removed node, whose state will never be current again.
   */
  async run<T>(signal: AbortSignal, work: (signal: AbortSignal) => T | Promise<T>): Promise<T> {
    signal.throwIfAborted();
    const removed = this.#raft.health().reasons.find(({ code }) => code === 'NOT_MEMBER');
    if (removed !== undefined) {
      throw this.#errorFor(removed);
    }
    const call = new AbortController();
    const stopListening = whenAborted(signal, () => call.abort(signal.reason));
    this.#running.add(call);
    this.#timer ??= this.#checkLater();
    try {
      return await work(call.signal);
    } finally {
      stopListening();
      this.#running.delete(call);
      if (this.#running.size === 0) {
        this.#timer?.cancel();
        this.#timer = null;
      }
    }
  }

  #checkLater(): TimerHandle {
    const { timers, config } = this.#raft.runtime.context;
    return timers.setTimer(config.heartbeatIntervalMs, () => this.#check());
  }

  /** @throws NotLeaderError if the node is not ready, and so cannot know that nothing has changed */
  assertReady(): void {
    const reason = this.#unreadyReason();
    if (reason !== undefined) {
      throw this.#errorFor(reason);
    }
  }

  #unreadyReason(): HealthReason | undefined {
    const { runtime } = this.#raft;
    // Not by the leader's id: a learner never campaigns, and so remembers a leader that it no longer hears.
    return this.#raft.health().reasons.find(({ code }) => {
      // No other node is ahead of the leader.
      const isStillBest = (code === 'CATCHING_UP' || code === 'DRAINING') && isCoreLeader(runtime);
      return !HEALTH_WARNINGS.has(code) && !isStillBest;
    });
  }

  #check(): void {
    const { runtime } = this.#raft;
    const reason = this.#unreadyReason();
    if (reason !== undefined) {
      const error = this.#errorFor(reason);
      for (const call of this.#running) {
        call.abort(error);
      }
      this.#running.clear();
    }
    this.#timer = this.#running.size > 0 && runtime.stopped === null ? this.#checkLater() : null;
  }

  #errorFor({ message }: HealthReason): NotLeaderError {
    return Object.assign(new NotLeaderError(this.#raft.runtime.context.nodeId, null, null), { message });
  }
}
