/** Statements with their values apart from the text, so that no value can be taken for SQL. */

/** What a column can hold. */
export type SqlValue = null | number | bigint | string | Uint8Array;

/** A statement with its values; made by `sql`. */
export interface Sql {
  /** With a `?` for each value. */
  readonly text: string;
  readonly values: readonly SqlValue[];
  /** Are all integers read as `bigint`? Otherwise one beyond 2^53 is an error. */
  readonly readsBigInts: boolean;
}

/** By the parts of the text, which are the same object each time: joined anew, a text would be looked up more slowly. */
const texts = new WeakMap<TemplateStringsArray, string>();

/** A statement with values in it, for all calls that take SQL: sql`SELECT * FROM item WHERE id = ${id}`. */
export function sql(parts: TemplateStringsArray, ...values: readonly SqlValue[]): Sql {
  let text = texts.get(parts);
  if (text === undefined) {
    text = parts.join('?');
    texts.set(parts, text);
  }
  return { text, values, readsBigInts: false };
}

/**
 * Versions of Node.js differ in what they make of values that no column holds.
 * @throws TypeError for such a value, and for a plain text instead of a statement
 */
export function checkSql(query: Sql): void {
  const given: unknown = query;
  if (typeof given === 'string') {
    throw new TypeError(`write sql\`...\` instead of a text: ${given}`);
  }
  for (const [index, value] of query.values.entries()) {
    if (isSqlValue(value)) {
      continue;
    }
    const advice = ADVICE.get(typeof value) ?? 'write a text, a number, null or bytes';
    throw new TypeError(
      `value ${index + 1} is of type ${typeof value}, which no column holds: ${advice}: ${query.text}`,
    );
  }
}

/**
 * For a statement that runs later: its caller may use the bytes for something else meanwhile.
 * @throws TypeError as `checkSql`
 */
export function copySql(query: Sql): Sql {
  checkSql(query);
  const values = query.values.map((value) => (value instanceof Uint8Array ? new Uint8Array(value) : value));
  return { text: query.text, values, readsBigInts: query.readsBigInts };
}

const ADVICE: ReadonlyMap<string, string> = new Map([
  ['boolean', 'write 1 or 0'],
  ['undefined', 'write null'],
]);

function isSqlValue(value: unknown): boolean {
  const isPlain = typeof value === 'string' || typeof value === 'number' || typeof value === 'bigint';
  return isPlain || value === null || value instanceof Uint8Array;
}
