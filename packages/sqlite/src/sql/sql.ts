/** SQL statements whose values are kept separate from their text, which prevents SQL injection. */

/** A value that SQLite can store. */
export type SqlValue = null | number | bigint | string | Uint8Array;

/** A statement and its parameter values, usually created with the `sql` tag. */
export interface Sql {
  /** The SQL, with a `?` placeholder for each value. */
  readonly text: string;
  readonly values: readonly SqlValue[];
  /** If true, all integers are read as `bigint`. Otherwise an integer beyond 2^53 throws. */
  readonly readsBigInts: boolean;
}

/** Joined text by call site. Reusing the same string object makes statement cache lookups faster. */
const texts = new WeakMap<TemplateStringsArray, string>();

/** Template tag that binds interpolated values as parameters: sql`SELECT * FROM item WHERE id = ${id}`. */
export function sql(parts: TemplateStringsArray, ...values: readonly SqlValue[]): Sql {
  let text = texts.get(parts);
  if (text === undefined) {
    text = parts.join('?');
    texts.set(parts, text);
  }
  return { text, values, readsBigInts: false };
}

/**
 * Validates parameter values, because Node.js versions treat unsupported values differently.
 * @throws TypeError for an unsupported value, or if `query` is a plain string
 */
export function checkSql(query: Sql): void {
  const given: unknown = query;
  if (typeof given === 'string') {
    throw new TypeError(`expected sql\`...\` instead of a string: ${given}`);
  }
  for (const [index, value] of query.values.entries()) {
    if (isSqlValue(value)) {
      continue;
    }
    const advice = ADVICE.get(typeof value) ?? 'use a string, number, bigint, Uint8Array or null';
    throw new TypeError(`parameter ${index + 1} has unsupported type ${typeof value}; ${advice}: ${query.text}`);
  }
}

/**
 * Copies a statement that will run later, because the caller may reuse its buffers in the meantime.
 * @throws TypeError as `checkSql` does
 */
export function copySql(query: Sql): Sql {
  checkSql(query);
  const values = query.values.map((value) => (value instanceof Uint8Array ? new Uint8Array(value) : value));
  return { text: query.text, values, readsBigInts: query.readsBigInts };
}

const ADVICE: ReadonlyMap<string, string> = new Map([
  ['boolean', 'use 1 or 0'],
  ['undefined', 'use null'],
]);

function isSqlValue(value: unknown): boolean {
  const isPlain = typeof value === 'string' || typeof value === 'number' || typeof value === 'bigint';
  return isPlain || value === null || value instanceof Uint8Array;
}
