/** Turns what an operator has typed for the fields of a key or an index into a selection. */
import type { RowsSelection } from 'zlayer-consensus-lmdb';

/** How the last value that was typed selects rows. The earlier ones must be equal. */
export type Match = 'equals' | 'startsWith' | 'from' | 'to';

/** @throws RangeError if a field has a value, and an earlier one has none */
export function boundsOf(
  fields: readonly string[],
  texts: readonly string[],
  match: Match,
): Omit<RowsSelection, 'table'> {
  const given = texts.slice(0, texts.findLastIndex((text) => text !== '') + 1);
  if (given.includes('')) {
    throw new RangeError(`Rows are sorted by ${fields[given.indexOf('')]} first, so it needs a value too.`);
  }
  const last = match === 'equals' ? undefined : given.pop();
  const prefix = Object.fromEntries(given.map((text, at) => [fields[at], typedValue(text)]));
  const bound = last === undefined ? {} : { [match]: match === 'startsWith' ? last : typedValue(last) };
  return given.length === 0 ? bound : { prefix, ...bound };
}

/** A number as JavaScript prints it, a boolean, `null` and a quoted string are JSON. All else is text. */
function typedValue(text: string): unknown {
  try {
    const value: unknown = JSON.parse(text);
    const isLiteral = typeof value === 'string' || (!/^[[{]/.test(text) && JSON.stringify(value) === text);
    return isLiteral ? value : text;
  } catch {
    return text;
  }
}
