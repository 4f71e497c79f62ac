/** When a group gets its turn. */

import type { Clock, Timers } from '../ports/clock.ts';
import type { ExternalEffect, Group } from './group.ts';

export interface StepSchedulerDeps {
  readonly group: Group;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly execute: (effect: ExternalEffect) => void;
  /** After all effects of a turn. */
  readonly onTurn: () => void;
  /** Something threw: the node must not go on. */
  readonly onFailure: (error: unknown) => void;
}

/**
 * A turn is taken after the I/O of the event loop was read, so that the batch is as large as it can be without waiting.
 */
export class StepScheduler {
  readonly #parts: StepSchedulerDeps;
  #isScheduled = false;
  #isStopped = false;
  readonly #turn = (): void => this.#take();

  constructor(parts: StepSchedulerDeps) {
    this.#parts = parts;
  }

  schedule(): void {
    if (this.#isScheduled || this.#isStopped) {
      return;
    }
    this.#isScheduled = true;
    this.#parts.timers.scheduleImmediate(this.#turn);
  }

  stop(): void {
    this.#isStopped = true;
  }

  #take(): void {
    this.#isScheduled = false;
    if (this.#isStopped) {
      return;
    }
    const { group, clock, execute, onTurn, onFailure } = this.#parts;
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
    }
  }
}
