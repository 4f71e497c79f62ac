/** Finds what is wrong with a request, whoever made it: nothing of it is trusted to have its type. */
import { CoordinationError, type CoordinationErrorCode } from '../errors.ts';
import { checkKeysChangeOnce } from './changed-keys.ts';
import type { Comparison, KeyRange, RangeRequest, SingleRequest, TransactionRequest } from './requests.ts';

/**
 * The longest key, in bytes, of which a 0 and those from 128 on count twice: they take two on the disk. There LMDB takes
 * 1,978 with all that belongs to a key.
 */
export const KEY_BYTES_MAX = 1920;

/** The longest TTL of a lease: 9,000,000,000 seconds, as in etcd. */
export const LEASE_TTL_MS_MAX = 9_000_000_000_000;

/** Comparisons or operations of a transaction; as in etcd, what a nested one may have is less by those around it. */
export const OPERATIONS_MAX = 128;

export interface RequestLimits {
  readonly operationsMax: number;
}

/** @throws CoordinationError with a code that depends on the request alone, not on the state */
export function checkRequest(
  request: SingleRequest,
  { operationsMax }: RequestLimits = { operationsMax: OPERATIONS_MAX },
): void {
  check(isObject(request), 'a request is no object');
  switch (request.type) {
    case 'range':
      checkRangeRequest(request);
      break;
    case 'put':
      checkKey(request.key);
      check(request.value === null || isBytes(request.value), "'value' is neither a Uint8Array nor null");
      check(request.lease === undefined || request.lease === null || isLease(request.lease), NO_LEASE);
      break;
    case 'delete':
      checkKeyRange(request);
      break;
    case 'transaction':
      checkTransaction(request, operationsMax);
      checkKeysChangeOnce(request);
      break;
    case 'compact':
      check(isCount(request.revision), `'revision' is no revision`);
      break;
    case 'grant':
      check(isLease(request.lease) && request.lease !== 0n, NO_LEASE);
      check(isCount(request.ttlMs) && request.ttlMs > 0, "'ttlMs' is no whole number of at least 1");
      check(request.ttlMs <= LEASE_TTL_MS_MAX, `a lease of ${request.ttlMs} ms is too long`, 'TTL_TOO_LONG');
      if (request.put === undefined) {
        break;
      }
      check(isObject(request.put) && isBytes(request.put.value), "'put' has no key and value");
      checkKey(request.put.key);
      break;
    case 'renew':
      check(Array.isArray(request.leases) && request.leases.every(isLease), NO_LEASE);
      break;
    case 'revoke':
      check(isLease(request.lease) && request.lease !== 0n, NO_LEASE);
      check(request.period === undefined || isCount(request.period), "'period' is no whole number from 0 on");
      break;
    default:
      throw new CoordinationError(
        'MALFORMED',
        `there is no request of type ${String((request as { type: unknown }).type)}`,
      );
  }
}

const NO_LEASE = "'lease' is no bigint of 64 bits, or 0n where there must be one";

const SORT_FIELDS: readonly unknown[] = ['key', 'value', 'version', 'createRevision', 'modRevision', undefined];

function checkRangeRequest(request: RangeRequest): void {
  checkKeyRange(request);
  check(SORT_FIELDS.includes(request.sortBy), "'sortBy' names nothing that keys can be sorted by");
  const { revision, limit, minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = request;
  for (const each of [revision, limit, minModRevision, maxModRevision, minCreateRevision, maxCreateRevision]) {
    check(each === undefined || isCount(each), 'a limit or revision is no whole number from 0 on');
  }
}

function checkTransaction({ compare, success, failure }: TransactionRequest, operationsMax: number): void {
  check([compare, success, failure].every(Array.isArray), 'a transaction lacks one of its lists');
  const count = Math.max(compare.length, success.length, failure.length);
  if (count > operationsMax) {
    throw new CoordinationError(
      'TOO_MANY_OPERATIONS',
      `a transaction has ${count} comparisons or operations, ${operationsMax} are allowed there`,
    );
  }
  for (const comparison of compare) {
    checkComparison(comparison);
  }
  for (const operation of [...success, ...failure]) {
    check(isObject(operation) && OPERATIONS.includes(operation.type), 'a transaction holds what is no operation');
    if (operation.type === 'transaction') {
      checkTransaction(operation, operationsMax - count);
    } else {
      checkRequest(operation);
    }
  }
}

const OPERATIONS: readonly unknown[] = ['range', 'put', 'delete', 'transaction'];

function checkComparison(comparison: Comparison): void {
  check(isObject(comparison), 'a comparison is no object');
  checkKeyRange(comparison);
  check(['=', '!=', '<', '>'].includes(comparison.is), "'is' names no way to compare");
  switch (comparison.field) {
    case 'value':
      check(isBytes(comparison.operand), 'a value is compared with what is no Uint8Array');
      break;
    case 'lease':
      check(isLease(comparison.operand), NO_LEASE);
      break;
    case 'version':
    case 'createRevision':
    case 'modRevision':
      check(Number.isSafeInteger(comparison.operand), 'a number is compared with what is no whole number');
      break;
    default:
      throw new CoordinationError('MALFORMED', "'field' names nothing that can be compared");
  }
}

/** @throws CoordinationError `EMPTY_KEY`, `KEY_TOO_LONG` or `INVERTED_RANGE` */
function checkKeyRange({ key, end }: KeyRange): void {
  checkKey(key, 2);
  if (end === undefined) {
    return;
  }
  check(isBytes(end), "'end' is no Uint8Array");
  checkLength(end, 2);
  const isOpen = end.byteLength === 0 || (end.byteLength === 1 && end[0] === 0);
  check(isOpen || Buffer.compare(key, end) <= 0, 'the range ends before it begins', 'INVERTED_RANGE');
}

/** Where a range begins or ends may be longer by a 0: what comes next after the longest key. */
function checkKey(key: Uint8Array, extraBytes = 0): void {
  check(isBytes(key), "'key' is no Uint8Array");
  check(key.byteLength > 0, 'a key needs at least one byte', 'EMPTY_KEY');
  checkLength(key, extraBytes);
}

function checkLength(key: Uint8Array, extraBytes: number): void {
  const bytesMax = KEY_BYTES_MAX + extraBytes;
  const { byteLength } = key;
  check(
    2 * byteLength <= bytesMax || (byteLength <= bytesMax && bytesOnDisk(key) <= bytesMax),
    `a key has ${byteLength} bytes; ${KEY_BYTES_MAX} are allowed, of which a 0 and those from 128 on count twice`,
    'KEY_TOO_LONG',
  );
}

function bytesOnDisk(key: Uint8Array): number {
  return key.reduce((sum, byte) => sum + (byte === 0 || byte > 127 ? 2 : 1), 0);
}

function check(condition: boolean, message: string, code: CoordinationErrorCode = 'MALFORMED'): void {
  if (!condition) {
    throw new CoordinationError(code, message);
  }
}

function isObject(value: unknown): boolean {
  return typeof value === 'object' && value !== null;
}

function isBytes(value: unknown): boolean {
  return value instanceof Uint8Array;
}

function isCount(value: unknown): boolean {
  return Number.isSafeInteger(value) && Number(value) >= 0;
}

function isLease(value: unknown): boolean {
  return typeof value === 'bigint' && value === BigInt.asIntN(64, value);
}
