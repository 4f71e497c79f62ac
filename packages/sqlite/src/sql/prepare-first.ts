/**
 * The first statement of a script, at a cost that does not depend on what follows it: Node.js copies all the text that
 * `prepare` is given, so it is given a beginning only.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';

/** Of the first beginning that is tried. */
export const BEGINNING_LENGTH_MIN = 256;
/** SQLite's result codes for invalid SQL and for a denial by the authorizer. After others it may have rolled back. */
const SQLITE_ERROR = 1;
const SQLITE_AUTH = 23;

/** Returns and throws what `database.prepare(text)` would. */
export function prepareFirst(database: DatabaseSync, text: string): StatementSync {
  let semicolonAt = text.indexOf(';', BEGINNING_LENGTH_MIN);
  while (semicolonAt >= 0 && semicolonAt + 2 < text.length) {
    // With one more sign, or a statement that ends at this semicolon would reach the cut.
    const statement = tryBeginning(database, text.slice(0, semicolonAt + 2));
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
function tryBeginning(database: DatabaseSync, beginning: string): StatementSync | null {
  try {
    const statement = database.prepare(beginning);
    return statement.sourceSQL.length < beginning.length ? statement : null;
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
