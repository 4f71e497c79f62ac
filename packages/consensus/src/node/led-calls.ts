/** Ends calls of clients that wait on a node without a leader: it may be cut off, while the client reaches the others. */

import { NotLeaderError } from '../errors.ts';
import { whenAborted } from '../group/when-aborted.ts';
import type { TimerHandle } from '../ports/clock.ts';
import type { Raft } from '../raft/raft.ts';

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
   * The signal of `work` also aborts, with a NotLeaderError, within a heartbeat interval of there being no leader. So
   * what needs no waiting is answered without one.
   */
  async run<T>(signal: AbortSignal, work: (signal: AbortSignal) => T | Promise<T>): Promise<T> {
    signal.throwIfAborted();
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
    const { timers, config } = this.#raft.runtime.host;
    return timers.setTimer(config.heartbeatIntervalMs, () => this.#check());
  }

  #check(): void {
    const { runtime } = this.#raft;
    // Not by the leader's id: a learner never campaigns, and so remembers a leader that it no longer hears.
    if (this.#raft.health().reasons.some(({ code }) => code === 'NO_LEADER')) {
      const error = new NotLeaderError(runtime.host.nodeId, null, null);
      for (const call of this.#running) {
        call.abort(error);
      }
      this.#running.clear();
    }
    this.#timer = this.#running.size > 0 && runtime.stopped === null ? this.#checkLater() : null;
  }
}
