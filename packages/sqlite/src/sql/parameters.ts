/** Matches values to the parameters of a statement. `node:sqlite` would bind NULL to a parameter that has no value. */
import { QUOTED } from './check-statement.ts';
import { checkValue, type Sql, type SqlValue } from './sql.ts';

/** The parameters of a statement. */
export interface Placeholders {
  /** How many positional values it takes. As in SQLite, `?3` needs three. */
  readonly count: number;
  /** Its named parameters, with their prefix. */
  readonly names: readonly string[];
}

/** A `$` inside a word belongs to an identifier. */
const PLACEHOLDER = /\?\d*|(?:[:@]|(?<![\w$\u0080-\uffff])\$)[\w$\u0080-\uffff]+/g;

/** `text` is one valid statement. */
export function findPlaceholders(text: string): Placeholders {
  const names = new Set<string>();
  let count = 0;
  for (const found of text.replace(QUOTED, ' ').match(PLACEHOLDER) ?? []) {
    if (found.startsWith('?')) {
      count = found === '?' ? count + 1 : Math.max(count, Number(found.slice(1)));
    } else {
      names.add(found);
    }
  }
  return { count, names: [...names] };
}

/**
 * Returns the arguments for a method of `StatementSync`. Named values that the statement does not use are ignored.
 * @throws RangeError if a value is missing, or there are too many positional values
 */
export function toArguments({ count, names }: Placeholders, { text, values, named }: Sql): readonly SqlValue[] {
  if (values.length !== count) {
    throw new RangeError(`Too ${values.length < count ? 'few' : 'many'} parameter values were provided`);
  }
  if (names.length === 0) {
    return values;
  }
  const entries = names.map((name) => {
    if (named === undefined || !Object.hasOwn(named, name.slice(1))) {
      throw new RangeError(`Missing named parameter "${name.slice(1)}"`);
    }
    checkValue(named[name.slice(1)], name, text);
    return [name, named[name.slice(1)]];
  });
  // The methods accept an object of named values before the positional ones.
  return [Object.fromEntries(entries), ...values];
}
