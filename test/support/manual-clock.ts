/** A manually advanced clock with timers, for code that also waits for real I/O. Immediates are real. */
import type { Clock, TimerHandle, Timers } from 'zlayer-consensus/ports';

interface ManualTimer {
  readonly dueMs: number;
  readonly callback: () => void;
}

export class ManualClock implements Clock, Timers {
  #nowMs = 0;
  #wallAheadMs = 0;
  #timers: readonly ManualTimer[] = [];

  readonly #onSet = new Map<number | 'any', () => void>();

  nowMs(): number {
    return this.#nowMs;
  }

  wallMs(): number {
    return this.#nowMs + this.#wallAheadMs;
  }

  /** Changes the wall clock only, as an administrator or NTP would. */
  jumpWallClock(ms: number): void {
    this.#wallAheadMs += ms;
  }

  setTimer(delayMs: number, callback: () => void): TimerHandle {
    const timer = { dueMs: this.#nowMs + Math.max(1, delayMs), callback };
    this.#timers = [...this.#timers, timer];
    this.#onSet.get(delayMs)?.();
    this.#onSet.get('any')?.();
    return {
      cancel: () => {
        this.#timers = this.#timers.filter((other) => other !== timer);
      },
    };
  }

  scheduleImmediate(callback: () => void): void {
    setImmediate(callback);
  }

  /** Resolves when a timer with this delay is set. */
  async whenSet(delayMs: number): Promise<void> {
    await new Promise<void>((resolve) => this.#onSet.set(delayMs, resolve));
  }

  /** Resolves once at least one timer is pending. */
  async timerSet(): Promise<void> {
    if (this.#timers.length === 0) {
      await new Promise<void>((resolve) => this.#onSet.set('any', resolve));
    }
  }

  /** Advances time without firing timers, as in a process pause. */
  stall(ms: number): void {
    this.#nowMs += ms;
  }

  /** Advances time and fires each timer when it is due. */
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

  #next(): ManualTimer | undefined {
    return this.#timers.toSorted((left, right) => left.dueMs - right.dueMs)[0];
  }
}
