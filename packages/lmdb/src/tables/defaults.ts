/**
 * The defaults of fields. No row is rewritten for one: from its version on, a row that lacks the field gets it when it is read
 * or written. Before that, the default has no effect, so old entries and the previous release are not affected. Reads and
 * writes take the defaults from the catalogue, where the activation has put them.
 */

import { checkOptions, describeValue, required, rule } from 'zlayer-consensus/toolkit';

type AnyRow = Record<string, unknown>;

export type DefaultValue = string | number | boolean | null;

/** It is a stored format: see docs/internals/formats.md. */
export interface FieldDefault {
  readonly table: string;
  readonly field: string;
  readonly value: DefaultValue;
  readonly sinceVersion: number;
}

export interface DeclaredDefault extends Omit<FieldDefault, 'table'> {
  readonly isRequired: boolean;
}

interface GivenOptions {
  readonly sinceVersion: number;
  readonly default: DefaultValue;
  readonly isRequired?: boolean;
}

const OPTIONS = {
  sinceVersion: required(
    rule<number>('an integer of at least 2', (value) => Number.isSafeInteger(value) && Number(value) >= 2),
  ),
  default: true,
  isRequired: rule<boolean>('a boolean', (value) => typeof value === 'boolean'),
} as const;

/** @throws TypeError if an argument of `field` is invalid */
export function declareDefault(field: unknown, options: GivenOptions, taken: readonly string[]): DeclaredDefault {
  if (typeof field !== 'string' || field === '__proto__' || taken.includes(field)) {
    throw new TypeError(
      `field needs a name that is not in the key, and has no default yet, not ${describeValue(field)}`,
    );
  }
  checkOptions('field', options, OPTIONS);
  const { sinceVersion, default: value, isRequired = false } = options;
  if (value !== null && typeof value !== 'string' && typeof value !== 'boolean' && !Number.isFinite(value)) {
    throw new TypeError(
      `the default of '${field}' must be a string, a finite number, a boolean or null, not ${describeValue(value)}`,
    );
  }
  // The log has the value as JSON, which turns -0 into 0.
  return { field, value: value === 0 ? 0 : value, sinceVersion, isRequired };
}

export function lacks(row: AnyRow, field: string): boolean {
  return row[field] === undefined || !Object.hasOwn(row, field);
}

/** Adds the defaults to a row that has just been decoded or copied. */
export function complete(row: AnyRow, defaults: readonly FieldDefault[]): AnyRow {
  for (const { field, value } of defaults) {
    if (lacks(row, field)) {
      row[field] = value;
    }
  }
  return row;
}

/** Like `complete`, for an object of the application, which is not changed. */
export function completed(row: AnyRow, defaults: readonly FieldDefault[]): AnyRow {
  if (!defaults.some(({ field }) => lacks(row, field))) {
    return row;
  }
  // The prototype stays, so that an instance of a class is still refused.
  return complete(Object.setPrototypeOf({ ...row }, Object.getPrototypeOf(row)), defaults);
}

/** Orders defaults in a way that depends neither on the order of the declarations nor on a locale. */
export function sortedDefaults(defaults: readonly FieldDefault[]): FieldDefault[] {
  const nameOf = ({ table, field }: FieldDefault): string => `${table}/${field}`;
  return defaults.toSorted((one, other) => (nameOf(one) < nameOf(other) ? -1 : 1));
}

export function describeDefault({ table, field, value, sinceVersion }: FieldDefault): string {
  return `the default ${JSON.stringify(value)} of '${table}.${field}' with sinceVersion ${sinceVersion}`;
}
