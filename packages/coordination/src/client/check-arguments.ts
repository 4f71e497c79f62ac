/** Runtime checks of arguments, for callers that TypeScript does not protect. They throw before anything is sent. */

import { types } from 'node:util';
import { BOOLEAN, checkOptions, isCounter, type OptionRules, rule } from 'zlayer-consensus/toolkit';
import type {
  Comparison,
  DeleteRequest,
  Operation,
  PutRequest,
  RangeRequest,
  TransactionRequest,
} from '../core/requests.ts';

/** @throws TypeError unless `given` is a string or bytes; `Buffer.from` alone would silently accept an array */
export function bytesOf(name: 'key' | 'value', given: string | Uint8Array): Buffer {
  if (typeof given === 'string' || types.isUint8Array(given)) {
    return Buffer.from(given);
  }
  throw new TypeError(
    `a ${name} must be a string or bytes, not ${typeof given}; convert it with String or JSON.stringify`,
  );
}

/**
 * @throws TypeError if `ifRevision` is invalid. That includes an explicit `undefined`, which `item?.modRevision` yields
 *   for a missing key.
 */
export function checkIfRevision(owner: 'put' | 'delete', options: { readonly ifRevision?: number }): void {
  const { ifRevision } = options;
  if (ifRevision === undefined && 'ifRevision' in options) {
    const remedy = 'pass `item?.modRevision ?? 0`, where 0 means that the key must not exist, or omit the option';
    throw new TypeError(`${owner}: ifRevision is undefined, which would write without a condition; ${remedy}`);
  }
  checkOptions(owner, { ifRevision }, { ifRevision: rule('a revision, or 0', isCounter) });
}

/** @throws TypeError for an explicit `undefined`, such as a variable that is set only while the lock is held */
export function checkLock(owner: 'put' | 'delete', options: { readonly lock?: unknown }): void {
  if (options.lock === undefined && 'lock' in options) {
    throw new TypeError(
      `${owner}: lock is undefined, which would write without fencing; pass a held lock, or omit the option`,
    );
  }
}

const KEY_RANGE = { key: true, end: true } as const;
const COMPARISON: OptionRules<Omit<Comparison, 'scanned'>> = { ...KEY_RANGE, field: true, is: true, operand: true };

/** The fields that each operation of `txn` may have. `checkRequest` checks the values that have no rule here. */
const FIELDS: {
  readonly range: OptionRules<RangeRequest>;
  readonly put: OptionRules<PutRequest>;
  readonly delete: OptionRules<Omit<DeleteRequest, 'keysPerStep' | 'scanned'>>;
  readonly transaction: OptionRules<Omit<TransactionRequest, 'keysPerStep'>>;
} = {
  range: {
    type: true,
    ...KEY_RANGE,
    revision: true,
    limit: true,
    limitBytes: true,
    sortBy: true,
    isDescending: BOOLEAN,
    isKeysOnly: BOOLEAN,
    withCount: BOOLEAN,
    isCountOnly: BOOLEAN,
    minModRevision: true,
    maxModRevision: true,
    minCreateRevision: true,
    maxCreateRevision: true,
  },
  put: { type: true, key: true, value: true, lease: true, withPrevious: BOOLEAN },
  delete: { type: true, ...KEY_RANGE, withPrevious: BOOLEAN },
  transaction: { type: true, compare: true, success: true, failure: true },
};

/**
 * Rejects unknown fields in an operation of `txn`, such as options that only the method `Keys.put` takes. The store
 * would silently ignore such fields. It cannot reject them itself, because entries in existing logs may contain them.
 * @param operation Must have passed `checkRequest`.
 * @throws TypeError
 */
export function checkFields(operation: Operation): void {
  checkOptions<object>(`a ${operation.type} in txn`, operation, FIELDS[operation.type]);
  if (operation.type === 'transaction') {
    for (const comparison of operation.compare) {
      checkOptions<object>('a comparison in txn', comparison, COMPARISON);
    }
    for (const each of [...operation.success, ...operation.failure]) {
      checkFields(each);
    }
  }
}
