/** The reference model of the store. It keeps all keys of every revision, which is slow but obviously correct. */

import type {
  Comparison,
  KeyRange,
  KeyValue,
  Operation,
  OperationResponse,
  PutRequest,
  RangeRequest,
  RangeResponse,
  SingleRequest,
  SingleResponse,
  TransactionRequest,
} from '../../src/core/requests.ts';
import type { CoordinationErrorCode } from '../../src/errors.ts';

type Keys = ReadonlyMap<string, KeyValue>;

class Rejection extends Error {
  readonly code: CoordinationErrorCode;

  constructor(code: CoordinationErrorCode) {
    super(code);
    this.code = code;
  }
}

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');

export class ReferenceStore {
  /** The keys of each revision. */
  #states: readonly Keys[] = [new Map(), new Map()];
  #compactRevision = -1;
  /** Maps each lease to its period. */
  readonly #leases = new Map<bigint, number>();
  #period = 0;
  /** The working copy of the keys during a request. */
  #draft: Map<string, KeyValue> | null = null;

  get revision(): number {
    return this.#states.length - 1 + (this.#draft === null ? 0 : 1);
  }

  get compactRevision(): number {
    return this.#compactRevision;
  }

  hasLease(lease: bigint): boolean {
    return this.#leases.has(lease);
  }

  /** Returns the current keys of a range. */
  find(range: KeyRange): readonly KeyValue[] {
    return inRange(this.#now(), range);
  }

  /** Returns the changes of a revision within a range, in key order. A deletion has no `after`. */
  changes(revision: number, range: KeyRange): readonly { readonly before?: KeyValue; readonly after?: KeyValue }[] {
    const [before, after] = [revision - 1, revision].map((each) => this.#states[each] ?? new Map());
    const keys = new Map([...(before ?? []), ...(after ?? [])]);
    return inRange(keys, range)
      .map(({ key }) => ({ before: before?.get(hex(key)), after: after?.get(hex(key)) }))
      .filter((change) => change.before !== change.after);
  }

  apply(request: SingleRequest): SingleResponse {
    try {
      const response = this.#run(request);
      if (this.#draft !== null) {
        this.#states = [...this.#states, this.#draft];
      }
      return response;
    } catch (error) {
      if (error instanceof Rejection) {
        return { type: 'rejected', code: error.code, message: '' };
      }
      throw error;
    } finally {
      this.#draft = null;
    }
  }

  #run(request: SingleRequest): SingleResponse {
    switch (request.type) {
      case 'compact':
        this.#checkRevision(request.revision);
        if (request.revision === this.#compactRevision) {
          throw new Rejection('COMPACTED');
        }
        this.#compactRevision = request.revision;
        break;
      case 'grant':
        if (request.lease === 0n || request.ttlMs === 0) {
          throw new Rejection('MALFORMED');
        }
        if (this.#leases.has(request.lease)) {
          throw new Rejection('LEASE_EXISTS');
        }
        this.#beginLease(request.lease);
        if (request.put !== undefined) {
          this.#put({ type: 'put', ...request.put, lease: request.lease });
        }
        break;
      case 'renew': {
        const renewed = request.leases.filter((lease) => this.#leases.has(lease));
        for (const lease of renewed) {
          this.#beginLease(lease);
        }
        return { type: 'renew', revision: this.revision, renewed };
      }
      case 'revoke':
        if (request.lease === 0n) {
          throw new Rejection('MALFORMED');
        }
        this.#checkLease(request.lease);
        if (request.period !== undefined && request.period !== this.#leases.get(request.lease)) {
          throw new Rejection('LEASE_RENEWED');
        }
        this.#leases.delete(request.lease);
        for (const { key, lease } of this.#now().values()) {
          if (lease === request.lease) {
            this.#change().delete(hex(key));
          }
        }
        break;
      case 'checkpoint':
      case 'sweep':
        break;
      case 'import':
      case 'setting':
        throw new TypeError(`${request.type} is not part of the model`);
      case 'transaction':
        for (const path of [...pathsOf(request.success), ...pathsOf(request.failure)]) {
          checkOnce(path);
        }
        return this.#operate(request, this.#now());
      default:
        return this.#operate(request, this.#now());
    }
    return { type: 'done', revision: this.revision };
  }

  #operate(operation: Operation, before: Keys): OperationResponse {
    switch (operation.type) {
      case 'range':
        return this.#range(operation);
      case 'put':
        return this.#put(operation);
      case 'delete': {
        const deleted = inRange(this.#now(), operation);
        for (const { key } of deleted) {
          this.#change().delete(hex(key));
        }
        const previous = operation.withPrevious === true ? deleted : [];
        return { type: 'delete', revision: this.revision, deleted: deleted.length, previous };
      }
      case 'transaction': {
        const succeeded = operation.compare.every((comparison) => holds(before, comparison));
        const operations = succeeded ? operation.success : operation.failure;
        const responses = operations.map((each) => this.#operate(each, before));
        return { type: 'transaction', revision: this.revision, succeeded, responses };
      }
    }
  }

  #put({ key, value, lease = 0n, withPrevious }: PutRequest): OperationResponse {
    if (lease !== 0n && lease !== null) {
      this.#checkLease(lease);
    }
    const previous = this.#now().get(hex(key));
    if ((value === null || lease === null) && previous === undefined) {
      throw new Rejection('KEY_NOT_FOUND');
    }
    const keys = this.#change();
    keys.set(hex(key), {
      // Copy the bytes, because those of a decoded entry are views into a larger buffer.
      key: new Uint8Array(key),
      value: new Uint8Array(value ?? previous?.value ?? []),
      createRevision: previous?.createRevision ?? this.revision,
      modRevision: this.revision,
      version: (previous?.version ?? 0) + 1,
      lease: lease ?? previous?.lease ?? 0n,
    });
    return { type: 'put', revision: this.revision, previous: withPrevious === true ? (previous ?? null) : null };
  }

  #range(request: RangeRequest): RangeResponse {
    const { revision = 0, limit = 0, sortBy = 'key', isDescending } = request;
    if (revision > 0) {
      this.#checkRevision(revision);
    }
    const all = inRange(revision === 0 ? this.#now() : (this.#states[revision] ?? this.#now()), request);
    const found = all
      .filter(({ modRevision }) => modRevision >= (request.minModRevision || 0))
      .filter(({ modRevision }) => modRevision <= (request.maxModRevision || Number.MAX_VALUE))
      .filter(({ createRevision }) => createRevision >= (request.minCreateRevision || 0))
      .filter(({ createRevision }) => createRevision <= (request.maxCreateRevision || Number.MAX_VALUE))
      .sort((left, right) => order(left[sortBy], right[sortBy]) * (isDescending === true ? -1 : 1));
    const shown = found.slice(0, limit || found.length);
    return {
      type: 'range',
      revision: this.revision,
      keyValues: request.isCountOnly === true ? [] : shown.map((each) => withoutValue(each, request)),
      count: request.isCountOnly === true || request.withCount === true ? all.length : null,
      hasMore: request.isCountOnly !== true && shown.length < found.length,
    };
  }

  #beginLease(lease: bigint): void {
    this.#period += 1;
    this.#leases.set(lease, this.#period);
  }

  #now(): Keys {
    return this.#draft ?? this.#states.at(-1) ?? new Map();
  }

  #change(): Map<string, KeyValue> {
    this.#draft ??= new Map(this.#now());
    return this.#draft;
  }

  #checkRevision(revision: number): void {
    if (revision >= this.#states.length) {
      throw new Rejection('FUTURE_REVISION');
    }
    if (revision < this.#compactRevision) {
      throw new Rejection('COMPACTED');
    }
  }

  #checkLease(lease: bigint): void {
    if (!this.#leases.has(lease)) {
      throw new Rejection('LEASE_NOT_FOUND');
    }
  }
}

function withoutValue(keyValue: KeyValue, { isKeysOnly }: RangeRequest): KeyValue {
  return isKeysOnly === true ? { ...keyValue, value: new Uint8Array(0) } : keyValue;
}

function inRange(keys: Keys, range: KeyRange): KeyValue[] {
  return [...keys.values()].filter(({ key }) => isIn(key, range)).sort((left, right) => order(left.key, right.key));
}

function isIn(candidate: Uint8Array, { key, end }: KeyRange): boolean {
  if (end === undefined) {
    return order(candidate, key) === 0;
  }
  return order(candidate, key) >= 0 && (hex(end) === '00' || order(candidate, end) < 0);
}

function order(left: Uint8Array | number | bigint, right: Uint8Array | number | bigint): number {
  if (left instanceof Uint8Array && right instanceof Uint8Array) {
    return Buffer.compare(left, right);
  }
  if (left < right) {
    return -1;
  }
  return left > right ? 1 : 0;
}

function holds(keys: Keys, comparison: Comparison): boolean {
  const found = inRange(keys, comparison);
  if (found.length === 0) {
    const nothing = { version: 0, createRevision: 0, modRevision: 0, lease: 0n };
    return comparison.field !== 'value' && compare(nothing[comparison.field], comparison);
  }
  return found.every((keyValue) => compare(keyValue[comparison.field], comparison));
}

function compare(value: Uint8Array | number | bigint, { is, operand }: Comparison): boolean {
  const found = order(value, operand);
  return { '=': found === 0, '!=': found !== 0, '<': found < 0, '>': found > 0 }[is];
}

/** Returns the sequence of operations for each possible outcome of the nested transactions. */
function pathsOf(operations: readonly Operation[]): readonly Operation[][] {
  let paths: Operation[][] = [[]];
  for (const operation of operations) {
    const ways = operation.type === 'transaction' ? branchesOf(operation) : [[operation]];
    paths = paths.flatMap((path) => ways.map((way) => [...path, ...way]));
  }
  return paths;
}

function branchesOf({ success, failure }: TransactionRequest): readonly Operation[][] {
  return [...pathsOf(success), ...pathsOf(failure)];
}

function checkOnce(path: readonly Operation[]): void {
  for (const [index, put] of path.entries()) {
    if (put.type !== 'put') {
      continue;
    }
    for (const [otherIndex, other] of path.entries()) {
      const isPut = other.type === 'put' && otherIndex !== index && hex(other.key) === hex(put.key);
      if (isPut || (other.type === 'delete' && isIn(put.key, other))) {
        throw new Rejection('DUPLICATE_KEY');
      }
    }
  }
}
