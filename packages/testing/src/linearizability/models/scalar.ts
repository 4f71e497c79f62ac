/** The values that the built-in models store and compare. */

import type { HeldValue } from '../model.ts';

/** A JSON primitive. Encode other values as strings. Tests find more bugs if every write uses a unique value. */
export type Scalar = string | number | boolean | null;

/**
 * Returns a function that keeps the values in `seen`, and maps all other values to a single representative. No
 * operation has observed those values, so they are interchangeable.
 */
export function mergeUnseen(seen: ReadonlySet<unknown>): (value: Scalar) => Scalar {
  let common: Scalar | undefined;
  return (value) => {
    if (seen.has(value)) {
      return value;
    }
    common ??= value;
    return common;
  };
}

/** Wraps the value of a state that has only one part. */
export function heldValue(value: Scalar): HeldValue {
  return { part: '', value };
}

/** Formats a scalar as JSON. `null` is shown as the text in the parameter `nothing`. */
export function describeScalar(value: Scalar, nothing = 'null'): string {
  return value === null ? nothing : JSON.stringify(value);
}
