/**
 * Delays writing other nodes' batches of page changes to the file, because each appended commit empties SQLite's page
 * caches. A batch is verified immediately, and then buffered. The buffer is flushed when this process needs the file,
 * or after a short delay so that other programs which read the file see the changes.
 *
 * The Raft node considers buffered batches applied. If the flush fails, the file is therefore behind the applied index,
 * and reads that promise freshness must fail until the file is replaced with a copy from another node.
 */
import type { TimerHandle, Timers } from 'zlayer-consensus/ports';

export const FLUSH_DELAY_MS = 100;

export class DeferredFlush {
  readonly #timers: Timers;
  readonly #flush: () => void;
  readonly #onFailure: () => void;
  /** The timer of the scheduled flush, or null if none is scheduled. */
  #timer: TimerHandle | null = null;
  #failure: { readonly error: unknown } | null = null;

  constructor(timers: Timers, { flush, onFailure }: { readonly flush: () => void; readonly onFailure: () => void }) {
    this.#timers = timers;
    this.#flush = flush;
    this.#onFailure = onFailure;
  }

  get hasFailed(): boolean {
    return this.#failure !== null;
  }

  /** Call when a batch has been buffered. */
  schedule(): void {
    this.#timer ??= this.#timers.setTimer(FLUSH_DELAY_MS, () => this.tryNow());
  }

  /**
   * Runs the scheduled flush now, if there is one. A failure is recorded instead of thrown, so the file may still lack
   * the buffered batches afterwards.
   */
  tryNow(): void {
    if (this.#timer === null) {
      return;
    }
    this.#timer.cancel();
    this.#timer = null;
    try {
      this.#flush();
    } catch (error) {
      this.#failure = { error };
      this.#onFailure();
    }
  }

  /** Flushes, and throws unless the file then contains every applied batch. */
  now(): void {
    this.tryNow();
    this.assertNotFailed();
  }

  assertNotFailed(): void {
    if (this.#failure !== null) {
      throw this.#failure.error;
    }
  }

  /** Call after the file has been replaced with a copy. */
  clearFailure(): void {
    this.#failure = null;
  }
}
