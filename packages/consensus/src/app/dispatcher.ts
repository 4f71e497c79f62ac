/**
 * Runs the application's timers and effects on the leader when they are due. Both are stored as rows in tables of the
 * replicated state. The dispatcher sets one system timer, for the earliest due time, so its cost does not depend on how
 * many rows are waiting.
 *
 * *Log time* is the clock that gives entries their `timeMs`. The due times in the tables refer to it.
 */

import type { TimerHandle } from '../base/ports/clock.ts';
import type { LeaderJob, LeaderPhase } from '../cluster/leader-work.ts';
import { EffectRunner } from './effect-runner.ts';
import { holdOf } from './hold.ts';
import type { Replica } from './replica.ts';
import { TimerRunner } from './timer-runner.ts';

export class Dispatcher implements LeaderJob {
  readonly #replica: Replica;
  readonly #timers: TimerRunner;
  readonly #effects: EffectRunner;
  #timer: TimerHandle | null = null;
  /** The log time of the next poll. */
  #dueMs = Number.NEGATIVE_INFINITY;
  #isLeading = false;
  #isScheduled = false;

  constructor(replica: Replica) {
    this.#replica = replica;
    this.#timers = new TimerRunner(replica, () => this.wake());
    this.#effects = new EffectRunner(replica, () => this.wake());
    replica.executor.onRejected = (event) => {
      // The event is emitted after `apply`, because a listener may read the state.
      if (this.#isLeading) {
        const { timers, events } = replica.handle.env;
        timers.scheduleImmediate(() => events.emit(event));
      }
    };
  }

  get isBusy(): boolean {
    return this.#effects.isBusy;
  }

  get isRunningEffect(): boolean {
    return this.#effects.attemptCount > 0;
  }

  update(phase: LeaderPhase): void {
    this.#replica.checkHandlers();
    this.#timers.servingTime.observe();
    this.#isLeading = phase === 'leading';
    if (phase === 'following') {
      this.#effects.abort();
    } else if (phase === 'pausing' && this.#replica.handle.isHandingOver) {
      this.#effects.withdrawAttempts();
    }
    if (!this.#isLeading) {
      this.#sleepUntil(Number.NEGATIVE_INFINITY);
    } else if (this.#dueMs <= this.#replica.handle.logTimeMs()) {
      // The next poll is overdue. Either this node has just begun to lead, or the log time has jumped ahead of the
      // system timer.
      this.wake();
    }
  }

  /** Schedules a poll of the tables for the next turn of the event loop, if this node is leading. */
  wake(): void {
    if (!this.#isLeading || this.#isScheduled) {
      return;
    }
    this.#isScheduled = true;
    const { handle } = this.#replica;
    handle.env.timers.scheduleImmediate(() => {
      this.#isScheduled = false;
      try {
        this.#poll();
      } catch (error) {
        handle.env.fail(error);
      }
    });
  }

  #poll(): void {
    // If this node may not start work now, mark the poll as overdue, so that `update` repeats it when work resumes.
    // Calls of `wake` are ignored until then.
    if (!this.#isLeading || this.#replica.handle.leaderPhase !== 'leading') {
      this.#sleepUntil(Number.NEGATIVE_INFINITY);
      return;
    }
    if (this.#replica.store.readTables(holdOf) !== null) {
      // The request that ends the hold calls `wake`.
      this.#sleepUntil(Number.POSITIVE_INFINITY);
      return;
    }
    const nowMs = this.#replica.handle.logTimeMs();
    const nextTimerMs = this.#timers.poll(nowMs);
    const nextEffectMs = this.#effects.poll(nowMs);
    this.#sleepUntil(Math.min(nextTimerMs, nextEffectMs));
  }

  /**
   * Sets the timer for the next poll. If `dueMs` is infinite, no timer is set, and only `wake` or `update` cause a
   * poll.
   */
  #sleepUntil(dueMs: number): void {
    this.#timer?.cancel();
    this.#dueMs = dueMs;
    if (!Number.isFinite(dueMs)) {
      this.#timer = null;
      return;
    }
    const { handle } = this.#replica;
    const delayMs = Math.max(0, dueMs - handle.logTimeMs());
    this.#timer = handle.env.timers.setTimer(delayMs, () => this.wake());
  }
}
