/**
 * Runs the steps of all replicas of a host in one iteration of the event loop. A *step* processes the pending inputs of
 * one replica. The replicas' writes thus share one disk flush, and their messages share one write to each peer.
 *
 * Steps run in the order in which they were requested, and a group that needs another step joins the end of the queue.
 * A busy group therefore delays the other groups by one step, however many inputs it has.
 */

import type { Clock, Timers } from 'zlayer-consensus/ports';

/**
 * The time budget for one *turn*, an iteration of the event loop. Once it is used up, the remaining steps wait for the
 * next turn, so that sockets are read and writes are flushed.
 */
const TURN_MS = 10;

export class SharedTurn {
  readonly #clock: Pick<Clock, 'nowMs'>;
  readonly #timers: Pick<Timers, 'scheduleImmediate'>;
  /**
   * The callbacks that wait to run. Each group has at most two here: one for a step, and one for a deadline that is
   * due.
   */
  readonly #queue: (() => void)[] = [];
  #isScheduled = false;

  constructor(clock: Pick<Clock, 'nowMs'>, timers: Pick<Timers, 'scheduleImmediate'>) {
    this.#clock = clock;
    this.#timers = timers;
  }

  /** Like `Timers.scheduleImmediate`, but microtasks do not run between two callbacks. */
  scheduleImmediate(callback: () => void): void {
    this.#queue.push(callback);
    this.#schedule();
  }

  #schedule(): void {
    if (!this.#isScheduled && this.#queue.length > 0) {
      this.#isScheduled = true;
      this.#timers.scheduleImmediate(this.#run);
    }
  }

  readonly #run = (): void => {
    const endMs = this.#clock.nowMs() + TURN_MS;
    // Callbacks that are added during the turn wait until pending I/O has been read.
    const count = this.#queue.length;
    let started = 0;
    try {
      do {
        const callback = this.#queue[started];
        started += 1;
        callback?.();
      } while (started < count && this.#clock.nowMs() < endMs);
    } finally {
      this.#queue.splice(0, started);
      this.#isScheduled = false;
      this.#schedule();
    }
  };
}
