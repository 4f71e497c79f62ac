/**
 * Lets one attempt of an effect run alone, so that it is not blamed for a crash that another effect causes. All groups of
 * a host share a gate, because they share a process.
 */

import type { Timers } from '../base/ports/clock.ts';

/** Nodes that have the same timers run in the same process, whether that is real or simulated. */
const GATES = new WeakMap<Timers, EffectGate>();

export class EffectGate {
  readonly #timers: Timers;
  /** The number of handlers that are running and have not timed out. */
  #runningCount = 0;
  #isClosed = false;
  #onIdle: (() => void) | null = null;
  /** Holds one callback per runner, and one per attempt that was being recorded when the gate closed. */
  readonly #onOpen = new Set<() => void>();

  static of(timers: Timers): EffectGate {
    return GATES.getOrInsertComputed(timers, () => new EffectGate(timers));
  }

  private constructor(timers: Timers) {
    this.#timers = timers;
  }

  /** True while an attempt runs alone, or waits to do so. No other handler may start meanwhile. */
  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Calls `callback` when the gate opens next, and only once even if it is passed repeatedly. */
  onOpen(callback: () => void): void {
    this.#onOpen.add(callback);
  }

  /** Counts a handler that starts. */
  enter(): void {
    this.#runningCount += 1;
  }

  /** Counts a handler that has ended or timed out. */
  leave(): void {
    this.#runningCount -= 1;
    if (this.#runningCount === 0) {
      this.#onIdle?.();
    }
  }

  /**
   * Closes the gate, which must be open, and calls `run` once the running handlers have ended or timed out. Opens the gate
   * when `run` has ended, or after `limitMs`: a group that cannot commit must not block the effects of the others.
   */
  async runAlone(limitMs: number, run: () => Promise<void>): Promise<void> {
    this.#isClosed = true;
    if (this.#runningCount > 0) {
      await new Promise<void>((resolve) => {
        this.#onIdle = resolve;
      });
      this.#onIdle = null;
    }
    let isOverdue = false;
    const timer = this.#timers.setTimer(limitMs, () => {
      isOverdue = true;
      this.#open();
    });
    try {
      await run();
    } finally {
      if (!isOverdue) {
        timer.cancel();
        this.#open();
      }
    }
  }

  #open(): void {
    this.#isClosed = false;
    const callbacks = [...this.#onOpen];
    this.#onOpen.clear();
    for (const callback of callbacks) {
      callback();
    }
  }
}
