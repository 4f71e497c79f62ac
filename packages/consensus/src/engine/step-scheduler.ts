/** Decides when a group processes its inputs (`StepScheduler`) and when the core's deadlines fire (`Ticker`). */
import type { Clock, TimerHandle, Timers } from '../base/ports/clock.ts';
import type { ExternalEffect, Group } from './group.ts';

export interface StepSchedulerDeps {
  readonly group: Group;
  readonly clock: Clock;
  readonly timers: Pick<Timers, 'scheduleImmediate'>;
  readonly execute: (effect: ExternalEffect) => void;
  /** Called after all effects of a step have been executed. */
  readonly onTurn: () => void;
  /** A step threw an error, so the node must stop. */
  readonly onFailure: (error: unknown) => void;
}

/**
 * Runs a step after the event loop has read pending I/O, which makes batches as large as possible without adding delay.
 */
export class StepScheduler {
  readonly #deps: StepSchedulerDeps;
  #isScheduled = false;
  #isStepping = false;
  #isStopped = false;
  readonly #callback = (): void => {
    this.#isScheduled = false;
    this.stepNow();
  };

  constructor(deps: StepSchedulerDeps) {
    this.#deps = deps;
  }

  schedule(): void {
    if (this.#isScheduled || this.#isStopped) {
      return;
    }
    this.#isScheduled = true;
    this.#deps.timers.scheduleImmediate(this.#callback);
  }

  stop(): void {
    this.#isStopped = true;
  }

  /** True during a step, for example for a listener of its events. */
  get isStepping(): boolean {
    return this.#isStepping;
  }

  /** Runs a step without waiting for the event loop. Must not be called during a step. */
  stepNow(): void {
    if (this.#isStopped) {
      return;
    }
    this.#isStepping = true;
    const { group, clock, execute, onTurn, onFailure } = this.#deps;
    try {
      group.step({ nowMs: clock.nowMs(), wallMs: clock.wallMs() }, execute);
      if (this.#isStopped) {
        return;
      }
      onTurn();
      if (group.core.hasNotice) {
        this.schedule();
      }
    } catch (error) {
      onFailure(error);
    } finally {
      this.#isStepping = false;
    }
  }
}

/**
 * One timer for all deadlines of the core. After the event loop has stalled, timers fire before sockets are read, so a
 * follower would start an election while the leader's heartbeats are waiting in its socket. A due deadline therefore
 * takes effect only after the next poll for I/O.
 */
export class Ticker {
  readonly #clock: Clock;
  readonly #timers: Timers;
  readonly #onDue: () => void;
  #timer: TimerHandle | null = null;
  #armedMs = Number.POSITIVE_INFINITY;
  #isStopped = false;

  constructor(clock: Clock, timers: Timers, onDue: () => void) {
    this.#clock = clock;
    this.#timers = timers;
    this.#onDue = onDue;
  }

  /**
   * A timer that is set for an earlier time is left in place. It causes a step in which nothing is due, and is then set
   * again.
   */
  arm(deadlineMs: number): void {
    if (this.#isStopped || deadlineMs >= this.#armedMs) {
      return;
    }
    this.#timer?.cancel();
    this.#timer = null;
    this.#armedMs = deadlineMs;
    if (deadlineMs === Number.POSITIVE_INFINITY) {
      return;
    }
    this.#timer = this.#timers.setTimer(deadlineMs - this.#clock.nowMs(), () => this.#fire());
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
    this.#timer = null;
  }

  #fire(): void {
    this.#timer = null;
    this.#armedMs = Number.POSITIVE_INFINITY;
    this.#timers.scheduleImmediate(() => {
      if (!this.#isStopped) {
        this.#onDue();
      }
    });
  }
}
