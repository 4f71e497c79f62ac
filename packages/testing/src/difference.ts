import { deepStrictEqual } from 'node:assert/strict';
import { isError } from 'zlayer-consensus/toolkit';

/** Returns a readable diff of two values, or `null` if they are deeply equal. */
export function differenceOf(actual: unknown, expected: unknown): string | null {
  try {
    deepStrictEqual(actual, expected);
    return null;
  } catch (error) {
    return isError(error) ? error.message : String(error);
  }
}
