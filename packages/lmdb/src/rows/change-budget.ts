/**
 * The *budget* limits what one command may change, because all its changes are in memory until it ends. It is a replicated
 * value (`Commands.changeBudget`), so the command fails on all replicas alike.
 *
 * The costs decide the results of entries, and **must never change.** They depend only on what the application writes, and
 * neither on the encoding, nor on the library's own rows, nor on which objects a value shares.
 */

import { types } from 'node:util';
import type { RowKey } from './state-key.ts';

/** The default budget as a share of the heap. A change takes about three quarters of its cost there. */
export const BUDGET_HEAP_SHARE: number = 3 / 4;

const COST = Object.freeze({ removal: 256, put: 384, work: 1536, primitive: 8, object: 32 });

export function costOfRemoval(key: RowKey): number {
  return COST.removal + key.length;
}

/** @param size - The result of `sizeOf` for the value. */
export function costOfPut(key: RowKey, size: number): number {
  return COST.put + key.length + size;
}

/** Returns the cost of setting or cancelling a timer, or of emitting an effect. */
export function costOfWork(key: string, input: unknown): number {
  return COST.work + 3 * key.length + sizeOf(input);
}

/** Estimates the bytes of a value that can be encoded. An object counts each time that it occurs, except within itself. */
export function sizeOf(value: unknown): number {
  if (typeof value !== 'object' || value === null) {
    return sizeOfPrimitive(value);
  }
  return sizeOfFlat(value) || sizeOfObject(value, new Map());
}

function sizeOfPrimitive(value: unknown): number {
  if (typeof value === 'string') {
    return COST.primitive + value.length;
  }
  return COST.primitive + (typeof value === 'bigint' ? value.toString(16).length : 0);
}

/** A shortcut for most rows and for keys. Returns 0 unless the value is a plain object or a short array of primitives. */
function sizeOfFlat(row: object): number {
  if (Array.isArray(row)) {
    const isFlat = row.length < 16 && row.every((item) => typeof item !== 'object');
    return isFlat ? row.reduce((sum, item) => sum + sizeOfPrimitive(item), COST.object) : 0;
  }
  if (Object.getPrototypeOf(row) !== Object.prototype) {
    return 0;
  }
  let size: number = COST.object;
  for (const name in row) {
    // Safe: the loop yields the names of this object.
    const member = row[name as keyof object];
    if (typeof member === 'object' && member !== null) {
      return 0;
    }
    size += Object.hasOwn(row, name) ? name.length + sizeOfPrimitive(member) : 0;
  }
  return size;
}

function sizeOfObject(object: object, sizes: Map<object, number>): number {
  if (ArrayBuffer.isView(object) || types.isArrayBuffer(object)) {
    return COST.object + object.byteLength;
  }
  let size = sizes.get(object);
  if (size !== undefined) {
    return size;
  }
  sizes.set(object, COST.primitive);
  size = COST.object;
  let members: Iterable<unknown>;
  if (types.isMap(object)) {
    members = [...object.keys(), ...object.values()];
  } else if (types.isSet(object)) {
    members = object;
  } else {
    members = Object.values(object);
    size += Array.isArray(object) ? 0 : Object.keys(object).reduce((sum, name) => sum + name.length, 0);
  }
  for (const member of members) {
    size += typeof member === 'object' && member !== null ? sizeOfObject(member, sizes) : sizeOfPrimitive(member);
  }
  sizes.set(object, size);
  return size;
}

/** Returns the error of a command or a migration that has exceeded the budget. */
export function budgetError(budget: number): RangeError {
  const rowCount = Math.floor(budget / 1024).toLocaleString('en-US');
  const message =
    `the changes exceed the limit of one transaction, ${budget} bytes (maxChangeBytes), which suffices for about ` +
    `${rowCount} small rows with an index. Nothing was changed. Work in batches: select rows with a limit, and continue ` +
    'with a timer. See docs/reference/tables.md#changing-many-rows';
  return Object.assign(new RangeError(message), { code: 'TOO_MANY_CHANGES', status: 413 });
}
