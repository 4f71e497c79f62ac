/** The virtual time of a test cluster. It advances only while a caller is waiting for something. */
import { withoutCaller } from 'zlayer-consensus/toolkit';
import { Timeline } from '../simulated/time/timeline.ts';

interface Wait {
  readonly untilMs: number;
  readonly isOver: () => boolean;
  readonly resolve: (isOver: boolean) => void;
  readonly reject: (error: unknown) => void;
}

export class VirtualTime {
  readonly timeline: Timeline = new Timeline();
  readonly #waits = new Set<Wait>();
  readonly #holds = new Set<Promise<unknown>>();
  #isMoving = false;

  /**
   * Advances time until `isOver` returns true, for at most `limitMs`, and resolves with the last result of `isOver`.
   * Several waits may be in progress at once.
   */
  wait(limitMs: number, isOver: () => boolean): Promise<boolean> {
    return new Promise((resolve, reject) => {
      this.#waits.add({ untilMs: this.timeline.nowMs + limitMs, isOver, resolve, reject });
      // A `timeline.run` in progress may extend past the deadline of this wait, so interrupt it.
      this.timeline.halt();
      if (!this.#isMoving) {
        void this.#move();
      }
    });
  }

  /** Stops time until `work`, which is real I/O, has settled. */
  hold(work: Promise<unknown>): void {
    const held: Promise<unknown> = Promise.allSettled([work]).then(() => this.#holds.delete(held));
    this.#holds.add(held);
    this.timeline.halt();
  }

  /** Evaluates the conditions of all waits, and stops time if one of them holds. */
  checkWaits(): void {
    for (const { isOver } of this.#waits) {
      if (isOver()) {
        this.timeline.halt();
      }
    }
  }

  async #move(): Promise<void> {
    this.#isMoving = true;
    // Yields first, so that the caller's pending promises can schedule their events. If `timeline.run` were called
    // outside a microtask, its first step would run before those promises.
    await Promise.resolve();
    try {
      this.#settle();
      while (this.#waits.size > 0) {
        if (this.#holds.size > 0) {
          await Promise.all(this.#holds);
        } else {
          const untilMs = Math.min(...[...this.#waits].map((wait) => wait.untilMs));
          await withoutCaller(() => this.timeline.run(untilMs));
        }
        this.#settle();
      }
    } catch (error) {
      for (const { reject } of this.#waits) {
        reject(error);
      }
      this.#waits.clear();
    }
    this.#isMoving = false;
  }

  #settle(): void {
    for (const wait of this.#waits) {
      const isOver = wait.isOver();
      if (!isOver && this.timeline.nowMs < wait.untilMs) {
        continue;
      }
      this.#waits.delete(wait);
      wait.resolve(isOver);
    }
  }
}
