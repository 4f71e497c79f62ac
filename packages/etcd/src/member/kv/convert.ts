/** Converts between etcd's KV messages and the store's requests and responses, which have the same semantics. */

import type {
  Comparison,
  DeleteRequest,
  DeleteResponse,
  KeyRange,
  KeyValue,
  Operation,
  OperationResponse,
  PutRequest,
  PutResponse,
  RangeRequest,
  RangeResponse,
  SortField,
  TransactionRequest,
  TransactionResponse,
} from 'zlayer-coordination';
import type { CompactRequest } from 'zlayer-coordination/store';
import { rejection, StatusError, status } from '../../grpc/status.ts';
import type {
  CompactionMessage,
  CompareMessage,
  DeleteRangeMessage,
  PutMessage,
  RangeMessage,
  RequestOpMessage,
  ResponseHeader,
  TxnMessage,
} from '../../wire/messages.ts';

const SORT_TARGETS: readonly SortField[] = ['key', 'version', 'createRevision', 'modRevision', 'value'];
const DESCENDING = 2;
const COMPARE_RESULTS = ['=', '>', '<', '!='] as const;

export function rangeRequest(message: RangeMessage): RangeRequest {
  const { sortOrder, sortTarget, keysOnly, countOnly } = message;
  const range = keyRange(message);
  const sortBy = SORT_TARGETS[sortTarget];
  if (sortBy === undefined || sortOrder < 0 || sortOrder > DESCENDING) {
    throw new StatusError(status.INVALID_ARGUMENT, 'etcdserver: invalid sort option');
  }
  return {
    type: 'range',
    ...range,
    revision: revisionOf(message.revision),
    limit: revisionOf(message.limit),
    sortBy,
    isDescending: sortOrder === DESCENDING,
    isKeysOnly: keysOnly,
    withCount: true,
    isCountOnly: countOnly,
    minModRevision: revisionOf(message.minModRevision),
    maxModRevision: revisionOf(message.maxModRevision),
    minCreateRevision: revisionOf(message.minCreateRevision),
    maxCreateRevision: revisionOf(message.maxCreateRevision),
  };
}

export function putRequest({ key, value, lease, prevKv, ignoreValue, ignoreLease }: PutMessage): PutRequest {
  checkKey(key);
  if (ignoreValue && value.byteLength > 0) {
    throw new StatusError(status.INVALID_ARGUMENT, 'etcdserver: value is provided');
  }
  if (ignoreLease && lease !== 0n) {
    throw new StatusError(status.INVALID_ARGUMENT, 'etcdserver: lease is provided');
  }
  const request = { type: 'put', key, value: ignoreValue ? null : value } as const;
  // Omit unset fields. Most puts have no lease and no `prevKv`, so their entries become smaller and faster to decode.
  return {
    ...request,
    ...(ignoreLease && { lease: null }),
    ...(lease !== 0n && { lease }),
    ...(prevKv && { withPrevious: true }),
  };
}

export function deleteRequest(message: DeleteRangeMessage): DeleteRequest {
  return { type: 'delete', ...keyRange(message), withPrevious: message.prevKv };
}

export function transactionRequest({ compare, success, failure }: TxnMessage): TransactionRequest {
  return {
    type: 'transaction',
    compare: compare.map(comparisonOf),
    success: success.map(operationOf),
    failure: failure.map(operationOf),
  };
}

export function compactRequest({ revision }: CompactionMessage): CompactRequest {
  if (revision < 0n) {
    throw rejection('COMPACTED', 'a revision must not be negative');
  }
  return { type: 'compact', revision: revisionOf(revision) };
}

function operationOf({ requestRange, requestPut, requestDeleteRange, requestTxn }: RequestOpMessage): Operation {
  if (requestRange !== undefined) {
    return rangeRequest(requestRange);
  }
  if (requestPut !== undefined) {
    return putRequest(requestPut);
  }
  if (requestDeleteRange !== undefined) {
    return deleteRequest(requestDeleteRange);
  }
  if (requestTxn !== undefined) {
    return transactionRequest(requestTxn);
  }
  throw new StatusError(status.INVALID_ARGUMENT, 'etcdserver: key not found');
}

function comparisonOf(message: CompareMessage): Comparison {
  const is = COMPARE_RESULTS[message.result];
  if (is === undefined) {
    throw new StatusError(status.INVALID_ARGUMENT, `unknown comparison result ${message.result}`);
  }
  const range = { ...keyRange(message), is };
  switch (message.target) {
    case 0:
      return { ...range, field: 'version', operand: toSafeInteger(message.version) };
    case 1:
      return { ...range, field: 'createRevision', operand: toSafeInteger(message.createRevision) };
    case 2:
      return { ...range, field: 'modRevision', operand: toSafeInteger(message.modRevision) };
    case 3:
      return { ...range, field: 'value', operand: message.value ?? EMPTY };
    case 4:
      return { ...range, field: 'lease', operand: message.lease ?? 0n };
    default:
      throw new StatusError(status.INVALID_ARGUMENT, `unknown comparison target ${message.target}`);
  }
}

const EMPTY = new Uint8Array(0);

interface WithRange {
  readonly key: Uint8Array;
  readonly rangeEnd: Uint8Array;
}

/**
 * Converts etcd's key range. An inverted range becomes the empty range `[key, key)`, because etcd treats it as empty
 * whereas the store would reject it.
 */
export function keyRange({ key, rangeEnd }: WithRange): KeyRange {
  checkKey(key);
  if (rangeEnd.byteLength === 0) {
    return { key };
  }
  const isOpen = rangeEnd.byteLength === 1 && rangeEnd[0] === 0;
  const isEmpty = !isOpen && Buffer.compare(key, rangeEnd) >= 0;
  return { key, end: isEmpty ? key : rangeEnd };
}

/**
 * Rejects an empty key. The store would reject it too. Checking it early means that a request with several invalid
 * fields gets the same error as in etcd.
 */
function checkKey(key: Uint8Array): void {
  if (key.byteLength === 0) {
    throw rejection('EMPTY_KEY', 'a key must not be empty');
  }
}

/**
 * Converts a revision or a limit. As in etcd, a negative value is treated like 0, which means that the field is unset.
 */
export function revisionOf(value: bigint): number {
  return Math.max(0, toSafeInteger(value));
}

/** Clamps to the safe integer range, which no real revision exceeds. */
function toSafeInteger(value = 0n): number {
  return Math.min(Math.max(Number(value), Number.MIN_SAFE_INTEGER), Number.MAX_SAFE_INTEGER);
}

/** Inside a transaction, etcd sets only the revision of a header. For a nested transaction, the header is empty. */
export type Header = Partial<ResponseHeader>;

export function rangeMessage({ keyValues, hasMore, count }: RangeResponse, header: Header): object {
  return { header, kvs: keyValues, more: hasMore, count: count ?? 0 };
}

export function putMessage({ previous }: PutResponse, header: Header): object {
  return { header, ...(previous && { prevKv: previous }) };
}

export function deleteMessage({ deleted, previous }: DeleteResponse, header: Header): object {
  return { header, deleted, prevKvs: previous satisfies readonly KeyValue[] };
}

export function transactionMessage({ succeeded, responses }: TransactionResponse, header: Header): object {
  return { header, succeeded, responses: responses.map(operationMessage) };
}

function operationMessage(response: OperationResponse): object {
  const header = { revision: response.revision };
  switch (response.type) {
    case 'range':
      return { responseRange: rangeMessage(response, header) };
    case 'put':
      return { responsePut: putMessage(response, header) };
    case 'delete':
      return { responseDeleteRange: deleteMessage(response, header) };
    case 'transaction':
      return { responseTxn: transactionMessage(response, {}) };
  }
}
