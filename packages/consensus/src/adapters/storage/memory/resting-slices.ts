/** Paces the work on a snapshot, so that requests keep most of their rate meanwhile. */

import type { Clock, Timers } from '../../../base/ports/clock.ts';
import { sleep } from '../../../base/retry.ts';
import { Slices } from '../../../base/slices.ts';

/**
 * The rest after a slice, which takes about 1 ms. A write needs several turns of the event loop on two nodes, and would
 * otherwise wait for a slice in each of them.
 */
const REST_MS = 3;

/** Rests after a slice if requests have been applied since the previous one. */
export class RestingSlices extends Slices {
  readonly #timers: Timers;
  readonly #countRequests: () => number;
  #requestCount: number;

  constructor(clock: Clock, timers: Timers, countRequests: () => number) {
    super(clock, timers);
    this.#timers = timers;
    this.#countRequests = countRequests;
    this.#requestCount = countRequests();
  }

  override async yield(): Promise<void> {
    const before = this.#requestCount;
    this.#requestCount = this.#countRequests();
    if (this.#requestCount > before) {
      await sleep(this.#timers, REST_MS);
    }
    await super.yield();
  }
}
