/**
 * Paces the work on a snapshot, so that requests keep most of their rate meanwhile. A write needs several turns of the event
 * loop on two nodes, and would otherwise wait for a slice in each of them.
 */

import type { Clock, Timers } from '../../../base/ports/clock.ts';
import { sleep } from '../../../base/retry.ts';
import { Slices } from '../../../base/slices.ts';

const REST_MS = 3;

/**
 * The minimum time between two rests, so that they make a snapshot at most about three times as long. A chunk of small
 * objects takes this long, but one of large strings takes far less.
 */
const WORK_MS = 1.5;

/** Rests between slices while requests are being applied. */
export class RestingSlices extends Slices {
  readonly #clock: Clock;
  readonly #timers: Timers;
  readonly #countRequests: () => number;
  #requestCount: number;
  #nextRestMs: number;

  constructor(clock: Clock, timers: Timers, countRequests: () => number) {
    super(clock, timers);
    this.#clock = clock;
    this.#timers = timers;
    this.#countRequests = countRequests;
    this.#requestCount = countRequests();
    this.#nextRestMs = clock.nowMs() + WORK_MS;
  }

  override async yield(): Promise<void> {
    const requestCount = this.#countRequests();
    const isBusy = requestCount > this.#requestCount;
    if (isBusy && this.#clock.nowMs() >= this.#nextRestMs) {
      this.#requestCount = requestCount;
      await sleep(this.#timers, REST_MS);
      this.#nextRestMs = this.#clock.nowMs() + WORK_MS;
    }
    await super.yield();
  }
}
