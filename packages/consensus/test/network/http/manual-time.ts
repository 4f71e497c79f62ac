/** A clock and timers that the test advances manually. */
import type { Clock, TimerHandle, Timers } from '../../../src/ports/clock.ts';

interface ManualTimer {
  readonly dueMs: number;
  readonly callback: () => void;
}

export class ManualTime implements Clock, Timers {
  readonly #timers = new Set<ManualTimer>();
  #waiting: (() => void)[] = [];
  #nowMs = 1_000_000;

  nowMs(): number {
    return this.#nowMs;
  }

  wallMs(): number {
    return this.#nowMs;
  }

  setTimer(delayMs: number, callback: () => void): TimerHandle {
    const timer = { dueMs: this.#nowMs + delayMs, callback };
    this.#timers.add(timer);
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const resolve of waiting) {
      resolve();
    }
    return { cancel: () => this.#timers.delete(timer) };
  }

  scheduleImmediate(callback: () => void): void {
    setImmediate(callback);
  }

  /** Resolves once at least one timer is set. */
  async timerSet(): Promise<void> {
    if (this.#timers.size === 0) {
      await new Promise<void>((resolve) => this.#waiting.push(resolve));
    }
  }

  /** Advances the clock, and runs the timers that become due, in order. */
  advance(ms: number): void {
    const endMs = this.#nowMs + ms;
    for (let next = this.#nextDue(endMs); next !== null; next = this.#nextDue(endMs)) {
      this.#timers.delete(next);
      this.#nowMs = Math.max(this.#nowMs, next.dueMs);
      next.callback();
    }
    this.#nowMs = endMs;
  }

  /** Simulates a stalled process: the clock jumps, and all due timers then run late. */
  stall(ms: number): void {
    this.#nowMs += ms;
    this.advance(0);
  }

  #nextDue(endMs: number): ManualTimer | null {
    const due = [...this.#timers].filter(({ dueMs }) => dueMs <= endMs).sort((a, b) => a.dueMs - b.dueMs);
    return due[0] ?? null;
  }
}
