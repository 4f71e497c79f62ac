/**
 * Groups of a node that goes on writing are checked at once, and get into the file together: when somebody in this process
 * needs them, or after a moment for other programs. Each commit that is appended makes SQLite read all of its log again.
 *
 * The library takes such groups for applied. So if the file can't take them, that is a loss which only a copy ends, and
 * until then nobody may take the file for as new as the library says.
 */
import { after } from '../system/pause.ts';

export const GATHER_MS = 100;

export class LateFlush {
  readonly #flush: () => void;
  readonly #onLoss: () => void;
  /** Null unless a flush is due. */
  #forget: (() => void) | null = null;
  #loss: { readonly error: unknown } | null = null;

  constructor({ flush, onLoss }: { readonly flush: () => void; readonly onLoss: () => void }) {
    this.#flush = flush;
    this.#onLoss = onLoss;
  }

  get hasLoss(): boolean {
    return this.#loss !== null;
  }

  /** To be called when the file lacks a group. */
  schedule(): void {
    this.#forget ??= after(GATHER_MS, () => this.tryNow());
  }

  /** Never throws: whoever goes on may find an older state. */
  tryNow(): void {
    if (this.#forget === null) {
      return;
    }
    this.#forget();
    this.#forget = null;
    try {
      this.#flush();
    } catch (error) {
      this.#loss = { error };
      this.#onLoss();
    }
  }

  /** Throws unless the file has all that was applied afterwards. */
  now(): void {
    this.tryNow();
    this.assertNoLoss();
  }

  assertNoLoss(): void {
    if (this.#loss !== null) {
      throw this.#loss.error;
    }
  }

  /** The file was replaced by a copy. */
  forgetLoss(): void {
    this.#loss = null;
  }
}
