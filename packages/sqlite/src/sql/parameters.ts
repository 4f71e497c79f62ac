/** Matches values to the parameters of a statement. `node:sqlite` would bind NULL to a parameter that has no value. */

import { QUOTED } from './check-statement.ts';
import { checkValue, type Sql, type SqlValue, toStored } from './sql.ts';

/**
 * The parameters of a statement, in SQLite's numbering: https://sqlite.org/lang_expr.html#parameters. Each element is
 * the text with which the parameter first appears, such as `:a` or `?3`. It is null for a plain `?`, and for a number
 * that the statement does not use.
 */
export type Placeholders = readonly (string | null)[];

/** A parameter, as SQLite's tokenizer reads it. A name may contain `::`, and end with any text in parentheses. */
export const PLACEHOLDER: RegExp = /\?\d*|[:@#$](?:[\w$\u0080-\uffff]|::)+(?:\([^ \t\n\v\f\r)]*\)?)?/;
/**
 * Matches a token, and captures it if it is a parameter. Words are consumed whole, because a `$` inside a word does not
 * start a parameter.
 */
const TOKEN = new RegExp(`${QUOTED.source}|(${PLACEHOLDER.source})|\\ufeff|[\\w$\\u0080-\\uffff]+`, 'g');
/** SQLite's limit on the number of a parameter. */
const PARAMETERS_MAX = 32_766;

/** Returns the parameters of `text`, which must be one valid statement. */
export function findPlaceholders(text: string): Placeholders {
  const spellings = /[?:@#$]/.test(text) ? Array.from(text.matchAll(TOKEN), (match) => match[1]) : [];
  return numberPlaceholders(spellings.filter((spelling) => spelling !== undefined));
}

/**
 * @param spellings the parameters of a statement, in the order of its text
 * @throws RangeError for a number that SQLite does not allow
 */
export function numberPlaceholders(spellings: readonly string[]): Placeholders {
  const placeholders: (string | null)[] = [];
  const indexes = new Map<string, number>();
  for (const spelling of spellings) {
    const isNumbered = spelling !== '?' && spelling.startsWith('?');
    const index = isNumbered ? Number(spelling.slice(1)) - 1 : (indexes.get(spelling) ?? placeholders.length);
    if (index < 0 || index >= PARAMETERS_MAX) {
      throw new RangeError(`the number of a parameter must be between 1 and ${PARAMETERS_MAX}`);
    }
    while (placeholders.length <= index) {
      placeholders.push(null);
    }
    if (spelling !== '?') {
      placeholders[index] ??= spelling;
      indexes.set(spelling, index);
    }
  }
  return placeholders;
}

/**
 * True if the parameter takes its value from `Sql.named`. All other parameters take theirs from `Sql.values`, in order.
 */
export function isNamed(placeholder: string | null): placeholder is string {
  return placeholder !== null && !placeholder.startsWith('?');
}

/** Returns the key of `named` from which the parameter `name` takes its value. */
export function keyOf(name: string, named: NonNullable<Sql['named']>): string {
  return Object.hasOwn(named, name) ? name : name.slice(1);
}

/**
 * Returns the arguments for a method of `StatementSync`. Named values that the statement does not use are ignored.
 * @throws RangeError if a value is missing, or there are too many positional values
 */
export function toArguments(placeholders: Placeholders, query: Sql): readonly SqlValue[] {
  const { text, named = {} } = query;
  const values = query.values.map(toStored);
  if (values.length === placeholders.length && placeholders.every((placeholder) => placeholder === null)) {
    return values;
  }
  const unnamed = placeholders.filter((placeholder) => !isNamed(placeholder));
  if (values.length !== unnamed.length) {
    throw new RangeError(`Too ${values.length < unnamed.length ? 'few' : 'many'} parameter values were provided`);
  }
  const entries = placeholders.filter(isNamed).map((name) => {
    const key = keyOf(name, named);
    if (!Object.hasOwn(named, key)) {
      throw new RangeError(`Missing named parameter "${key}"`);
    }
    const value = named[key];
    checkValue(value, name, text);
    return [name, toStored(value)];
  });
  // The methods of `StatementSync` accept an object of named values before the positional ones.
  return [Object.fromEntries(entries), ...values];
}
