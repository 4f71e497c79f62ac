/**
 * The first statement of a script, at a cost that does not depend on what follows it: Node.js copies all the text that
 * `prepare` is given, so it is given a beginning only.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';

/** Of the first beginning that is tried. */
export const PREFIX_LENGTH_MIN = 256;
/** SQLite's result codes for invalid SQL and for a denial by the authorizer. After others it may have rolled back. */
const SQLITE_ERROR = 1;
const SQLITE_AUTH = 23;

/** Returns and throws what `database.prepare(text)` would. */
export function prepareFirst(database: DatabaseSync, text: string): StatementSync {
  let semicolonAt = text.indexOf(';', PREFIX_LENGTH_MIN);
  while (semicolonAt >= 0 && semicolonAt + 2 < text.length) {
    // With one more sign, or a statement that ends at this semicolon would reach the cut.
    const statement = tryPrefix(database, text.slice(0, semicolonAt + 2));
    if (statement !== null) {
      return statement;
    }
    semicolonAt = text.indexOf(';', 2 * semicolonAt);
  }
  return database.prepare(text);
}

/**
 * The cut may be in a comment, a string or a trigger, and `DELETE FROM item -- a;` is valid without the WHERE in its next
 * line. So a statement counts only if SQLite has found its end before the cut, and wrong SQL only in the whole text.
 */
function tryPrefix(database: DatabaseSync, prefix: string): StatementSync | null {
  try {
    const statement = database.prepare(prefix);
    return statement.sourceSQL.length < prefix.length ? statement : null;
  } catch (error) {
    if (
      error instanceof Error &&
      'errcode' in error &&
      (error.errcode === SQLITE_ERROR || error.errcode === SQLITE_AUTH)
    ) {
      return null;
    }
    throw error;
  }
}

/**
 * Statements that stay prepared, by their text; others are prepared again when they are needed.
 *
 * Only the garbage collector frees a statement, and it does not know how large one is: up to some 60 bytes for each sign,
 * in an INSERT of many rows. One that was never kept is freed soon, one that was kept for a while may stay for long. So a
 * long one that finds no room is not kept, instead of pushing out others.
 */

/** A statement goes when so many others were offered after it, kept or not. */
export const PREPARED_MAX = 500;
/** Of all texts together; beyond it only short ones are kept. */
export const PREPARED_LENGTH_MAX = 500_000;
export const SHORT_LENGTH_MAX = 1000;

export class PreparedStatements {
  readonly #cache = new Map<string, { readonly statement: StatementSync; readonly offerNumber: number }>();
  #offerCount = 0;
  #length = 0;

  get(text: string): StatementSync | undefined {
    return this.#cache.get(text)?.statement;
  }

  /** For a text that is not there. */
  offer(text: string, statement: StatementSync): void {
    this.#offerCount += 1;
    const [oldest] = this.#cache;
    if (oldest?.[1].offerNumber === this.#offerCount - PREPARED_MAX) {
      this.#cache.delete(oldest[0]);
      this.#length -= oldest[0].length;
    }
    if (text.length <= SHORT_LENGTH_MAX || this.#length + text.length <= PREPARED_LENGTH_MAX) {
      this.#cache.set(text, { statement, offerNumber: this.#offerCount });
      this.#length += text.length;
    }
  }
}
