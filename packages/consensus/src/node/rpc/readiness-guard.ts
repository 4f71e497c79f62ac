/** Aborts client calls that wait on a node that is not ready, so that the clients retry on another node. */

import { whenAborted } from '../../base/abort.ts';
import { NotLeaderError } from '../../base/errors.ts';
import type { TimerHandle } from '../../base/ports/clock.ts';
import type { HealthReason } from '../../base/telemetry/health-reason.ts';
import { isCoreLeader } from '../leadership.ts';
import type { Raft } from '../raft.ts';

/** @internal */
export class ReadinessGuard {
  readonly #raft: Raft<unknown, unknown>;
  /** Bounded by the network's limit on pending requests. */
  readonly #running = new Set<AbortController>();
  /** Shared by all calls; `null` while there are none. */
  #timer: TimerHandle | null = null;

  constructor(raft: Raft<unknown, unknown>) {
    this.#raft = raft;
  }

  /**
   * Runs `work` with a signal that also aborts, with a `NotLeaderError`, within a heartbeat interval of the node becoming
   * unready. A call that does not need to wait therefore still succeeds, except on a removed node, whose state will
   * never be current again.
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
    this.#timer ??= this.#scheduleCheck();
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

  #scheduleCheck(): TimerHandle {
    const { timers, config } = this.#raft.runtime.env;
    return timers.setTimer(config.heartbeatIntervalMs, () => this.#check());
  }

  /** Uses health instead of the leader ID: a learner never campaigns, so it remembers a leader that has gone silent. */
  #unreadyReason(): HealthReason | undefined {
    const { runtime } = this.#raft;
    return this.#raft.health().reasons.find(({ code }) => {
      // No other node is ahead of the leader.
      const isStillBest = (code === 'CATCHING_UP' || code === 'DRAINING') && isCoreLeader(runtime);
      // A starting node has a current state, and its peers may need its answers in order to start.
      return !runtime.health.isWarning(code) && !isStillBest && code !== 'STARTING';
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
    this.#timer = this.#running.size > 0 && runtime.stopped === null ? this.#scheduleCheck() : null;
  }

  #errorFor({ message }: HealthReason): NotLeaderError {
    return Object.assign(new NotLeaderError(this.#raft.runtime.env.nodeId, null, null), { message });
  }
}
