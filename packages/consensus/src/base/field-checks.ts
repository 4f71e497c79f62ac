/** Checks of single settings, for the configuration of a node and for those of its adapters. */

/** Returns the rule that a value breaks; `null` when it is good. */
export type Check = (value: unknown) => string | null;

export const positiveInteger: Check = (value) =>
  Number.isSafeInteger(value) && Number(value) > 0 ? null : 'must be a positive integer';

export const flag: Check = (value) => (typeof value === 'boolean' ? null : 'must be true or false');
