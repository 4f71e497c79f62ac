/** Executes range reads. */

import { KEYS_PER_STEP } from './check-request.ts';
import type { KeyValue, RangeRequest, RangeResponse, SortField } from './requests.ts';
import { KEY_OVERHEAD_BYTES, type ResultBudget } from './result-budget.ts';
import {
  createRevisionOf,
  type Head,
  isSingleKey,
  type KeyText,
  keyValueOf,
  modRevisionOf,
  type Row,
  type Span,
  spanOf,
  versionOf,
} from './rows.ts';
import type { StateReader } from './state.ts';
import { Cursor, inOneStep, type Steps } from './steps.ts';
import { TopK } from './top-k.ts';

/**
 * A key that the scan has found. `row` is loaded during the scan only when sorting by value. Otherwise only the
 * returned keys load their values.
 */
type Found = readonly [key: KeyText, head: Head, row?: Row];

const EMPTY = new Uint8Array(0);

/**
 * Work is measured in rows read. One row costs as much as reading `BYTES_PER_ROW` bytes of a value, or as
 * `COMPARISONS_PER_ROW` comparisons in a sort.
 */
const BYTES_PER_ROW = 4096;
const COMPARISONS_PER_ROW = 32;

/** A part of a range, and the revision at which to read it. */
export type Part = readonly [span: Span, revision: number];

/** @throws CoordinationError `FUTURE_REVISION` or `COMPACTED` */
export function runRange(state: StateReader, request: RangeRequest, results?: ResultBudget): RangeResponse {
  return inOneStep(readRange(new Cursor(state, undefined, results), request, state.revision));
}

/**
 * Reads a range as if the store were at `revision`.
 * @param parts The parts of the range in key order, each with its revision. Needed only if the revisions differ.
 * @throws CoordinationError `FUTURE_REVISION` or `COMPACTED`
 */
export function* readRange(
  cursor: Cursor,
  request: RangeRequest,
  revision: number,
  parts: readonly Part[] = [[spanOf(request), request.revision || revision]],
): Steps<RangeResponse> {
  const oldest = Math.min(...parts.map((part) => part[1]));
  cursor.state.checkRevision(oldest, revision);
  cursor.revision = Math.min(cursor.revision, oldest);
  if (request.isCountOnly === true) {
    return { type: 'range', revision, keyValues: [], count: yield* countKeys(cursor, parts), hasMore: false };
  }
  const order = orderOf(request);
  const limit = request.limit || Number.POSITIVE_INFINITY;
  // `TopK` cannot pause while it sorts. With a large limit, collect all keys and sort them in steps afterwards.
  const isSortedLater = order !== null && limit > KEYS_PER_STEP;
  const found = isSortedLater ? new TopK<Found>(null, Number.POSITIVE_INFINITY) : new TopK<Found>(order, limit);
  let count = 0;
  const accept = (key: KeyText, head: Head): boolean => {
    count += 1;
    if (matchesFilters(head, request)) {
      found.add(request.sortBy === 'value' ? [key, head, loadRow(cursor, head)] : [key, head]);
      const addsToResult = isSortedLater || found.count <= limit;
      cursor.results.spend(addsToResult ? KEY_OVERHEAD_BYTES + key.length : 0);
    }
    // In key order, one key beyond the limit is enough to determine `hasMore`.
    const needsMoreKeys = order !== null || found.count <= limit;
    return needsMoreKeys && !cursor.results.isExceeded;
  };
  let isComplete = true;
  for (const [span, atRevision] of parts) {
    const scanEnd = yield* cursor.scan(span, atRevision, accept);
    if (!scanEnd.isComplete) {
      isComplete = false;
      break;
    }
  }
  const selected = isSortedLater ? (yield* sort(cursor, found.take(), order)).slice(0, limit) : found.take();
  const affordable = cursor.results.isExceeded ? [] : selected;
  const keyValues: KeyValue[] = [];
  let freeBytes = request.limitBytes || Number.POSITIVE_INFINITY;
  for (const each of affordable) {
    const isStepOver = cursor.spend(1);
    if (isStepOver) {
      yield* cursor.pause();
    }
    const keyValue = keyValueFor(cursor, request, each);
    keyValues.push(keyValue);
    freeBytes -= keyValue.key.byteLength + keyValue.value.byteLength;
    if (freeBytes <= 0 || cursor.results.isExceeded) {
      break;
    }
  }
  const wantsCount = request.withCount === true;
  if (wantsCount && !isComplete) {
    count = yield* countKeys(cursor, parts);
  }
  const hasMore = keyValues.length < found.count;
  return { type: 'range', revision, keyValues, count: wantsCount ? count : null, hasMore };
}

function* countKeys(cursor: Cursor, parts: readonly Part[]): Steps<number> {
  let total = 0;
  const add = (): boolean => {
    total += 1;
    return true;
  };
  for (const [span, revision] of parts) {
    const count = isSingleKey(span) ? null : cursor.state.count(span, revision);
    if (count === null) {
      yield* cursor.scan(span, revision, add);
    } else {
      total += count;
    }
  }
  return total;
}

/** A stable merge sort. */
function* sort(cursor: Cursor, items: readonly Found[], order: Order): Steps<readonly Found[]> {
  if (items.length <= KEYS_PER_STEP) {
    const comparisonCount = items.length * Math.log2(1 + items.length);
    cursor.spend(comparisonCount / COMPARISONS_PER_ROW);
    return items.toSorted(order);
  }
  const middle = Math.floor(items.length / 2);
  const left = yield* sort(cursor, items.slice(0, middle), order);
  const right = yield* sort(cursor, items.slice(middle), order);
  const merged: Found[] = [];
  let taken = 0;
  for (const item of left) {
    let next = right[taken];
    while (next !== undefined && order(next, item) < 0) {
      merged.push(next);
      taken += 1;
      next = right[taken];
    }
    merged.push(item);
    const isStepOver = cursor.spend(2 / COMPARISONS_PER_ROW);
    if (isStepOver) {
      yield* cursor.pause();
    }
  }
  return merged.concat(right.slice(taken));
}

function loadRow(cursor: Cursor, head: Head): Row {
  const row = cursor.state.rowOf(head);
  cursor.spend(row[0].byteLength / BYTES_PER_ROW);
  cursor.results.spend(row[0].byteLength);
  return row;
}

function keyValueFor(cursor: Cursor, { isKeysOnly = false }: RangeRequest, [key, head, row]: Found): KeyValue {
  if (isKeysOnly) {
    const [, createRevision, modRevision, version, lease] = head;
    return keyValueOf(key, [EMPTY, createRevision, modRevision, version, lease]);
  }
  return keyValueOf(key, row ?? loadRow(cursor, head), cursor.state.returnsCopies);
}

/** Applies the revision filters. As in etcd, a bound of 0 means no bound. */
function matchesFilters([, createRevision, modRevision]: Head, request: RangeRequest): boolean {
  return (
    isBetween(modRevision, request.minModRevision, request.maxModRevision) &&
    isBetween(createRevision, request.minCreateRevision, request.maxCreateRevision)
  );
}

function isBetween(revision: number, min = 0, max = 0): boolean {
  return revision >= min && (max === 0 || revision <= max);
}

type Order = (left: Found, right: Found) => number;

const orders: Readonly<Record<SortField, Order>> = {
  key: ([left], [right]) => (left < right ? -1 : 1),
  value: ([, , left], [, , right]) => Buffer.compare(left?.[0] ?? EMPTY, right?.[0] ?? EMPTY),
  createRevision: ([, left], [, right]) => createRevisionOf(left) - createRevisionOf(right),
  modRevision: ([, left], [, right]) => modRevisionOf(left) - modRevisionOf(right),
  version: ([, left], [, right]) => versionOf(left) - versionOf(right),
};

/** Returns the comparator, or `null` for ascending key order, in which the scan already runs. */
function orderOf({ sortBy = 'key', isDescending = false }: RangeRequest): Order | null {
  if (sortBy === 'key' && !isDescending) {
    return null;
  }
  const order = orders[sortBy];
  return isDescending ? (left, right) => order(right, left) : order;
}
