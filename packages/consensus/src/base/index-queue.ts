/** Calls by the index of the log that they wait for, or by their deadline: later ones cost nothing until it is reached. */
import type { LogIndex } from '../core/ids.ts';

interface Waiter {
  readonly index: LogIndex;
  readonly id: number;
}

/** So many may have given up before they are looked for. */
const LEFT_MAX = 1024;

export class IndexQueue {
  readonly #isWaiting: (id: number) => boolean;
  /** A binary heap: the waiter at `place` comes before those at `2 * place + 1` and `2 * place + 2`. */
  #heap: Waiter[] = [];
  /** When there are more, those who gave up are left out. */
  #sizeMax = LEFT_MAX;

  /** `isWaiting`: has this call not given up yet? */
  constructor(isWaiting: (id: number) => boolean) {
    this.#isWaiting = isWaiting;
  }

  /** Ids grow from call to call. */
  add(index: LogIndex, id: number): void {
    if (this.#heap.length >= this.#sizeMax) {
      // What is sorted is a heap.
      this.#heap = this.#heap.filter((waiter) => this.#isWaiting(waiter.id)).sort(compare);
      this.#sizeMax = 2 * this.#heap.length + LEFT_MAX;
    }
    const waiter = { index, id };
    let place = this.#heap.length;
    while (place > 0) {
      const above = (place - 1) >> 1;
      const other = this.#heap[above];
      if (other === undefined || compare(other, waiter) < 0) {
        break;
      }
      this.#heap[place] = other;
      place = above;
    }
    this.#heap[place] = waiter;
  }

  /** The lowest that a call still waits for; `Infinity` when there is none. */
  firstIndex(): LogIndex {
    while (this.#heap[0] !== undefined && !this.#isWaiting(this.#heap[0].id)) {
      this.take(Number.POSITIVE_INFINITY);
    }
    return this.#heap[0]?.index ?? Number.POSITIVE_INFINITY;
  }

  /** Takes out the first that waits for `index` or an earlier one; `null` when there is none. */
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

  /** Puts the waiter in at the top. */
  #sink(waiter: Waiter): void {
    const heap = this.#heap;
    let place = 0;
    for (;;) {
      const [left, right] = [heap[2 * place + 1], heap[2 * place + 2]];
      const isRight = left !== undefined && right !== undefined && compare(right, left) < 0;
      const next = isRight ? right : left;
      if (next === undefined || compare(waiter, next) < 0) {
        break;
      }
      heap[place] = next;
      place = 2 * place + (isRight ? 2 : 1);
    }
    heap[place] = waiter;
  }
}

function compare(a: Waiter, b: Waiter): number {
  return a.index - b.index || a.id - b.id;
}
