/**
 * Statements that stay prepared, by their text; others are prepared again when they are needed.
 *
 * Only the garbage collector frees a statement, and it does not know how large one is: up to some 60 bytes for each sign,
 * in an INSERT of many rows. One that was never kept is freed soon, one that was kept for a while may stay for long. So a
 * long one that finds no room is not kept, instead of pushing out others.
 */
import type { StatementSync } from 'node:sqlite';

/** A statement goes when so many others were offered after it, kept or not. */
export const PREPARED_MAX = 500;
/** Of all texts together; beyond it only short ones are kept. */
export const PREPARED_LENGTH_MAX = 500_000;
export const SHORT_LENGTH_MAX = 1000;

export class PreparedStatements {
  readonly #kept = new Map<string, { readonly statement: StatementSync; readonly offerNumber: number }>();
  #offerCount = 0;
  #length = 0;

  get(text: string): StatementSync | undefined {
    return this.#kept.get(text)?.statement;
  }

  /** For a text that is not there. */
  offer(text: string, statement: StatementSync): void {
    this.#offerCount += 1;
    const [oldest] = this.#kept;
    if (oldest?.[1].offerNumber === this.#offerCount - PREPARED_MAX) {
      this.#kept.delete(oldest[0]);
      this.#length -= oldest[0].length;
    }
    if (text.length <= SHORT_LENGTH_MAX || this.#length + text.length <= PREPARED_LENGTH_MAX) {
      this.#kept.set(text, { statement, offerNumber: this.#offerCount });
      this.#length += text.length;
    }
  }
}
