/**
 * Tells how much CPU time a synchronous call has used. On a busy or throttled machine, any call can take long without
 * being the cause.
 */

import type { Clock } from './ports/clock.ts';

/** Reading the CPU time costs as much as a small command, so one reading serves all calls that start within this time. */
const READING_LIFE_MS = 10;

export class CpuMeter {
  readonly #clock: Pick<Clock, 'nowMs' | 'cpuMs'>;
  #readAtMs = Number.NEGATIVE_INFINITY;
  #cpuMs = 0;

  constructor(clock: Pick<Clock, 'nowMs' | 'cpuMs'>) {
    this.#clock = clock;
  }

  /** Call it before each call. Returns the monotonic time. */
  start(): number {
    const nowMs = this.#clock.nowMs();
    if (nowMs - this.#readAtMs > READING_LIFE_MS) {
      this.#readAtMs = nowMs;
      this.#cpuMs = this.#clock.cpuMs?.() ?? nowMs;
    }
    return nowMs;
  }

  /** Returns a lower bound of the CPU time since `start` has returned `startedMs`. */
  usedSince(startedMs: number): number {
    const cpuMs = this.#clock.cpuMs?.() ?? this.#clock.nowMs();
    return cpuMs - this.#cpuMs - Math.max(0, startedMs - this.#readAtMs);
  }
}
