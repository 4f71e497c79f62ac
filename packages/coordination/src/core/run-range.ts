/** Executes range reads. */

import type { KeyValue, RangeRequest, RangeResponse, SortField } from './requests.ts';
import { type Head, type KeyText, keyValueOf, type Row, spanOf } from './rows.ts';
import type { StateReader } from './state.ts';
import { TopK } from './top-k.ts';

/** `row` is loaded during the scan only when sorting by value. Otherwise only the returned keys load their values. */
type Found = readonly [key: KeyText, head: Head, row?: Row];

const EMPTY = new Uint8Array(0);

/** @throws CoordinationError `FUTURE_REVISION` or `COMPACTED` */
export function runRange(state: StateReader, request: RangeRequest): RangeResponse {
  const { revision: atRevision = 0, limit = 0, isCountOnly = false } = request;
  const isCounted = isCountOnly || request.withCount === true;
  if (atRevision > 0) {
    state.checkRevision(atRevision);
  }
  const order = orderOf(request);
  const found = new TopK<Found>(order ?? scanOrder, limit === 0 ? Number.POSITIVE_INFINITY : limit);
  let count = 0;
  for (const each of state.range(spanOf(request), atRevision === 0 ? state.revision : atRevision)) {
    count += 1;
    if (!isCountOnly && matchesFilters(each[1], request)) {
      found.add(request.sortBy === 'value' ? [...each, state.rowOf(each[1])] : each);
    }
    // In key order, one key beyond the limit is enough to determine `hasMore`.
    if (order === null && !isCounted && limit > 0 && found.count > limit) {
      break;
    }
  }
  const selected = found.take();
  return {
    type: 'range',
    revision: state.revision,
    keyValues: selected.map((each) => keyValueFor(state, request, each)),
    count: isCounted ? count : null,
    hasMore: selected.length < found.count,
  };
}

function keyValueFor(state: StateReader, { isKeysOnly = false }: RangeRequest, [key, head, row]: Found): KeyValue {
  const [, ...metadata] = head;
  return keyValueOf(key, isKeysOnly ? [EMPTY, ...metadata] : (row ?? state.rowOf(head)));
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

const scanOrder = (): number => 0;

const orders: Readonly<Record<SortField, (left: Found, right: Found) => number>> = {
  key: ([left], [right]) => (left < right ? -1 : 1),
  value: ([, , left], [, , right]) => Buffer.compare(left?.[0] ?? EMPTY, right?.[0] ?? EMPTY),
  createRevision: ([, [, left]], [, [, right]]) => left - right,
  modRevision: ([, [, , left]], [, [, , right]]) => left - right,
  version: ([, [, , , left]], [, [, , , right]]) => left - right,
};

/** Returns the comparator, or `null` for ascending key order, in which the scan already runs. */
function orderOf({
  sortBy = 'key',
  isDescending = false,
}: RangeRequest): ((left: Found, right: Found) => number) | null {
  if (sortBy === 'key' && !isDescending) {
    return null;
  }
  const order = orders[sortBy];
  return isDescending ? (left, right) => order(right, left) : order;
}
