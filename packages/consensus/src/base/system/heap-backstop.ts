/** Tells a quota that live objects nearly fill the heap, which covers what no estimate sees, such as the text behind a `slice`. */

import { heapLimitBytes } from './heap-limit.ts';
import { collectGarbage, FULL_SHARE, GROWTH_SHARE, oldObjectBytes } from './heap-watch.ts';
import { systemClock } from './system-ports.ts';

/**
 * What a collection takes for each byte of the limit, if small objects nearly fill the heap and the machine is busy. The
 * default election timeout so allows a heap of 512 MiB.
 */
const COLLECTION_MS_PER_BYTE = 1500 / 2 ** 29;

/** A full heap is collected again after a pause of this many times the duration of the last collection. */
const PAUSE_FACTOR = 10;

export interface Heap {
  readonly limitBytes: number;
  /** Includes garbage. */
  usedBytes(): number;
  collect(): void;
  nowMs(): number;
}

export class HeapBackstop {
  readonly #heap: Heap;
  /** The least that was in use since the last collection. */
  #floorBytes = 0;
  #nextCollectionMs = 0;

  constructor(heap: Heap) {
    this.#heap = heap;
  }

  /** Only a collection tells garbage from live objects, so this is false if one could block for more than `pauseMaxMs`. */
  isFull(pauseMaxMs: number): boolean {
    const heap = this.#heap;
    if (heap.limitBytes * COLLECTION_MS_PER_BYTE > pauseMaxMs) {
      return false;
    }
    const fullBytes = FULL_SHARE * heap.limitBytes;
    const usedBytes = heap.usedBytes();
    const startedMs = heap.nowMs();
    this.#floorBytes = Math.min(this.#floorBytes, usedBytes);
    const hasGrown = usedBytes > fullBytes && usedBytes - this.#floorBytes > GROWTH_SHARE * heap.limitBytes;
    const isDue = this.#floorBytes > fullBytes ? startedMs >= this.#nextCollectionMs : hasGrown;
    if (isDue) {
      heap.collect();
      this.#floorBytes = heap.usedBytes();
      const endedMs = heap.nowMs();
      this.#nextCollectionMs = endedMs + PAUSE_FACTOR * (endedMs - startedMs);
    }
    return this.#floorBytes > fullBytes;
  }
}

let shared: HeapBackstop | undefined;

/** All nodes and groups of a thread share its heap, and so its collections. */
export function isHeapFull(pauseMaxMs: number): boolean {
  shared ??= new HeapBackstop({
    limitBytes: heapLimitBytes(),
    usedBytes: oldObjectBytes,
    collect: collectGarbage,
    nowMs: systemClock.nowMs,
  });
  return shared.isFull(pauseMaxMs);
}
