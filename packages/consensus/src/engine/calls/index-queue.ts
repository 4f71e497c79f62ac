/** A priority queue of call IDs, ordered by the log index or the deadline that each call waits for. */
import type { LogIndex } from '../../core/ids.ts';

interface Waiter {
  readonly index: LogIndex;
  readonly id: number;
}

/**
 * The minimum number of calls that are added between two compactions of the heap. Calls that have ended are removed
 * lazily, at the latest by a compaction.
 */
const ENDED_MAX = 1024;

export class IndexQueue {
  readonly #isWaiting: (id: number) => boolean;
  /** A binary min-heap: the waiter at `slot` precedes the waiters at `2 * slot + 1` and `2 * slot + 2`. */
  #heap: Waiter[] = [];
  /** The size at which the heap is next compacted. */
  #sizeMax = ENDED_MAX;

  /** `isWaiting` returns false for a call that has ended. */
  constructor(isWaiting: (id: number) => boolean) {
    this.#isWaiting = isWaiting;
  }

  /** Adds a call. Calls with the same index are ordered by ID. */
  add(index: LogIndex, id: number): void {
    if (this.#heap.length >= this.#sizeMax) {
      // A sorted array is a valid heap.
      this.#heap = this.#heap.filter((waiter) => this.#isWaiting(waiter.id)).sort(compare);
      this.#sizeMax = 2 * this.#heap.length + ENDED_MAX;
    }
    const waiter = { index, id };
    let slot = this.#heap.length;
    while (slot > 0) {
      const above = (slot - 1) >> 1;
      const other = this.#heap[above];
      if (other === undefined || compare(other, waiter) < 0) {
        break;
      }
      this.#heap[slot] = other;
      slot = above;
    }
    this.#heap[slot] = waiter;
  }

  /** Returns the lowest index that a call is still waiting for, or `Infinity` if there is none. */
  firstIndex(): LogIndex {
    while (this.#heap[0] !== undefined && !this.#isWaiting(this.#heap[0].id)) {
      this.take(Number.POSITIVE_INFINITY);
    }
    return this.#heap[0]?.index ?? Number.POSITIVE_INFINITY;
  }

  /** Removes and returns the first call that waits for `index` or less; `null` if there is none. */
  take(index: LogIndex): number | null {
    const first = this.#heap[0];
    if (first === undefined || first.index > index) {
      return null;
    }
    const last = this.#heap.pop();
    if (last !== undefined && this.#heap.length > 0) {
      this.#sink(last);
    }
    return first.id;
  }

  clear(): void {
    this.#heap = [];
  }

  /** Inserts the waiter at the root and sifts it down. */
  #sink(waiter: Waiter): void {
    const heap = this.#heap;
    let slot = 0;
    for (;;) {
      const leftSlot = 2 * slot + 1;
      const rightSlot = leftSlot + 1;
      const left = heap[leftSlot];
      const right = heap[rightSlot];
      const isRight = left !== undefined && right !== undefined && compare(right, left) < 0;
      const next = isRight ? right : left;
      if (next === undefined || compare(waiter, next) < 0) {
        break;
      }
      heap[slot] = next;
      slot = isRight ? rightSlot : leftSlot;
    }
    heap[slot] = waiter;
  }
}

function compare(a: Waiter, b: Waiter): number {
  return a.index - b.index || a.id - b.id;
}
