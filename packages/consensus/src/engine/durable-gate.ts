/** Holds back what must not get ahead of this node. */
import type { LogIndex } from '../core/ids.ts';

interface Waiter {
  readonly index: LogIndex;
  readonly resolve: () => void;
}

/**
 * An entry may be committed, and applied, before this node's own disk has it. What survives a restart by itself, such
 * as a snapshot, has to wait: it would be ahead of its log, which may still say something else there. Nor may it be
 * ahead of what counts as applied here, though a state machine can hold a part of the entries that it is still
 * applying.
 */
export class DurableGate {
  readonly #safeIndex: () => LogIndex;
  readonly #ask: () => void;
  #waiting: Waiter[] = [];
  #isStopped = false;

  /** `ask` is called when somebody starts to wait, and is to bring about an `advance`. */
  constructor(safeIndex: () => LogIndex, ask: () => void) {
    this.#safeIndex = safeIndex;
    this.#ask = ask;
  }

  /** Somebody waits: news of the disk is wanted at once. */
  get isAwaited(): boolean {
    return this.#waiting.length > 0;
  }

  /** Resolves when everything up to `index` is applied and on the disk of this node's log, or the node stops. */
  async pass(index: LogIndex): Promise<void> {
    if (this.#isStopped || this.#safeIndex() >= index) {
      return;
    }
    await new Promise<void>((resolve) => {
      this.#waiting.push({ index, resolve });
      this.#ask();
    });
  }

  /** The index may have moved. */
  advance(): void {
    if (this.#waiting.length > 0) {
      this.#release(this.#safeIndex());
    }
  }

  /** The node stops: nobody shall wait any more. */
  stop(): void {
    this.#isStopped = true;
    this.#release(Number.POSITIVE_INFINITY);
  }

  #release(index: LogIndex): void {
    const waiting = this.#waiting;
    this.#waiting = waiting.filter((waiter) => waiter.index > index);
    for (const waiter of waiting) {
      if (waiter.index <= index) {
        waiter.resolve();
      }
    }
  }
}
