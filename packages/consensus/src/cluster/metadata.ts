/** What an application says of a node: it becomes part of the log, and must come back from there as it went in. */

import { describeValue } from '../base/errors.ts';
import type { JsonValue } from '../core/membership/membership.ts';

/** It is in every snapshot, and in every entry that changes a member. */
const METADATA_LENGTH_MAX = 64 * 1024;

/**
 * A copy, made of the text that is stored.
 * @throws TypeError naming the place of what is no JSON, RangeError when it is longer than 64 KiB
 */
export function checkedMetadata(metadata: JsonValue): JsonValue {
  checkJson(metadata, 'metadata', []);
  const text = JSON.stringify(metadata);
  if (text.length > METADATA_LENGTH_MAX) {
    throw new RangeError(`metadata has ${text.length} characters as JSON, more than ${METADATA_LENGTH_MAX}`);
  }
  return JSON.parse(text);
}

function checkJson(value: unknown, place: string, above: readonly unknown[]): void {
  if (value === null || typeof value === 'string' || typeof value === 'boolean' || Number.isFinite(value)) {
    return;
  }
  if (above.includes(value)) {
    throw new TypeError(`${place} contains itself: it is no JSON value`);
  }
  if (Array.isArray(value)) {
    // Not `forEach`, which passes over holes.
    for (const [position, item] of value.entries()) {
      checkJson(item, `${place}[${position}]`, [...above, value]);
    }
  } else if (isPlainObject(value)) {
    for (const [name, item] of Object.entries(value)) {
      checkJson(item, `${place}.${name}`, [...above, value]);
    }
  } else {
    throw new TypeError(`${place} is ${describeValue(value)}, which is no JSON value`);
  }
}

function isPlainObject(value: unknown): value is object {
  if (typeof value !== 'object' || value === null) {
    return false;
  }
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}
