import { deepStrictEqual } from 'node:assert/strict';

/** Returns a readable diff of two values, or `null` if they are deeply equal. */
export function differenceOf(actual: unknown, expected: unknown): string | null {
  try {
    deepStrictEqual(actual, expected);
    return null;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}
