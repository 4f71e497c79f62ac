/**
 * Groups of a node that goes on writing are checked at once, and get into the file together: when somebody in this process
 * needs them, or after a moment for other programs. Each commit that is appended makes SQLite read all of its log again.
 *
 * The library takes such groups for applied. So if the file can't take them, that is a loss which only a copy ends, and
 * until then nobody may take the file for as new as the library says.
 */
import { after } from '../system/pause.ts';

export const FLUSH_DELAY_MS = 100;

export class DeferredFlush {
  readonly #flush: () => void;
  readonly #onFailure: () => void;
  /** Null unless a flush is due. */
  #cancelTimer: (() => void) | null = null;
  #failure: { readonly error: unknown } | null = null;

  constructor({ flush, onFailure }: { readonly flush: () => void; readonly onFailure: () => void }) {
    this.#flush = flush;
    this.#onFailure = onFailure;
  }

  get hasFailed(): boolean {
    return this.#failure !== null;
  }

  /** To be called when the file lacks a group. */
  schedule(): void {
    this.#cancelTimer ??= after(FLUSH_DELAY_MS, () => this.tryNow());
  }

  /** Never throws: whoever goes on may find an older state. */
  tryNow(): void {
    if (this.#cancelTimer === null) {
      return;
    }
    this.#cancelTimer();
    this.#cancelTimer = null;
    try {
      this.#flush();
    } catch (error) {
      this.#failure = { error };
      this.#onFailure();
    }
  }

  /** Throws unless the file has all that was applied afterwards. */
  now(): void {
    this.tryNow();
    this.assertNotFailed();
  }

  assertNotFailed(): void {
    if (this.#failure !== null) {
      throw this.#failure.error;
    }
  }

  /** The file was replaced by a copy. */
  clearFailure(): void {
    this.#failure = null;
  }
}
