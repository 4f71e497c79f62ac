/** Tells synchronous work that it is about to exhaust the heap, which would end the process. */

import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { heapLimitBytes } from './heap-limit.ts';

/** V8 gives up when collections leave more than four fifths of the heap in use. */
export const FULL_SHARE: number = 3 / 4;

/** Work that has added less than this share of the heap is not the cause, and is not worth a collection. */
export const GROWTH_SHARE: number = 1 / 16;

/** Watches one piece of work, from its creation on. */
export class HeapWatch {
  readonly #limitBytes = heapLimitBytes();
  /** The least that was in use since the work began. */
  #floorBytes = oldObjectBytes();
  #collectedBytes = this.#floorBytes;

  /** True if live objects nearly fill the heap, and this work has added many. Garbage never counts. */
  isFilling(): boolean {
    const usedBytes = oldObjectBytes();
    this.#floorBytes = Math.min(this.#floorBytes, usedBytes);
    this.#collectedBytes = Math.min(this.#collectedBytes, usedBytes);
    if (!this.#isFull(usedBytes, this.#collectedBytes)) {
      return false;
    }
    collectGarbage();
    this.#collectedBytes = oldObjectBytes();
    return this.#isFull(this.#collectedBytes, this.#floorBytes);
  }

  #isFull(usedBytes: number, earlierBytes: number): boolean {
    return usedBytes > FULL_SHARE * this.#limitBytes && usedBytes - earlierBytes > GROWTH_SHARE * this.#limitBytes;
  }
}

/** The size of the objects that count against the limit, with their garbage. New large objects soon will. */
export function oldObjectBytes(): number {
  const spaces = getHeapSpaceStatistics().filter(({ space_name: name }) => name !== 'new_space');
  return spaces.reduce((sum, space) => sum + space.space_used_size, 0);
}

let collect: (() => void) | undefined;

/** Runs a full collection, which blocks for one to several seconds for each gigabyte of small objects. */
export function collectGarbage(): void {
  collect ??= globalThis.gc;
  if (collect === undefined) {
    setFlagsFromString('--expose-gc');
    collect = runInNewContext('gc');
    setFlagsFromString('--no-expose-gc');
  }
  collect?.();
}
