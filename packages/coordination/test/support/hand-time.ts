/** A clock that a test moves by hand, and its timers. */
import type { Clock, TimerHandle, Timers } from 'zlayer-consensus';

interface HandTimer {
  readonly dueMs: number;
  readonly callback: () => void;
}

export class HandTime implements Clock, Timers {
  #nowMs = 0;
  #wallAheadMs = 0;
  #timers: readonly HandTimer[] = [];

  readonly #onSet = new Map<number, () => void>();

  nowMs(): number {
    return this.#nowMs;
  }

  wallMs(): number {
    return this.#nowMs + this.#wallAheadMs;
  }

  /** As when an administrator sets it. */
  jumpWallClock(ms: number): void {
    this.#wallAheadMs += ms;
  }

  setTimer(delayMs: number, callback: () => void): TimerHandle {
    const timer = { dueMs: this.#nowMs + Math.max(1, delayMs), callback };
    this.#timers = [...this.#timers, timer];
    this.#onSet.get(delayMs)?.();
    return {
      cancel: () => {
        this.#timers = this.#timers.filter((other) => other !== timer);
      },
    };
  }

  scheduleImmediate(callback: () => void): void {
    setImmediate(callback);
  }

  /** Resolves when somebody sets a timer for so long. */
  async whenSet(delayMs: number): Promise<void> {
    await new Promise<void>((resolve) => this.#onSet.set(delayMs, resolve));
  }

  /** Time passes, and nothing else happens: the process stands still. */
  stall(ms: number): void {
    this.#nowMs += ms;
  }

  /** Time passes, each timer firing when it is due. */
  advance(ms: number): void {
    const untilMs = this.#nowMs + ms;
    for (let next = this.#next(); next !== undefined && next.dueMs <= untilMs; next = this.#next()) {
      this.#nowMs = Math.max(this.#nowMs, next.dueMs);
      const { callback } = next;
      this.#timers = this.#timers.filter((other) => other !== next);
      callback();
    }
    this.#nowMs = untilMs;
  }

  #next(): HandTimer | undefined {
    return this.#timers.toSorted((left, right) => left.dueMs - right.dueMs)[0];
  }
}
