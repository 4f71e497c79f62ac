/**
 * What can be asked of the state, and its answers. The meaning is that of etcd's v3 API.
 *
 * Revisions and versions count up by one and are safe integers; ids of leases are 64-bit numbers that clients choose, so
 * they are bigints.
 */
import type { CoordinationErrorCode } from '../errors.ts';

export interface KeyValue {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  /** The revision that created the key: the first put since it was last deleted. */
  readonly createRevision: number;
  /** The revision of the last put. */
  readonly modRevision: number;
  /** Puts since the key was created. */
  readonly version: number;
  /** The lease that the key ends with; `0n` for none. */
  readonly lease: bigint;
}

/** One key, or all from `key` to `end`, exclusive. An `end` of one zero byte has no end: all keys from `key` on. */
export interface KeyRange {
  readonly key: Uint8Array;
  readonly end?: Uint8Array;
}

export type SortField = 'key' | 'version' | 'createRevision' | 'modRevision' | 'value';

export interface RangeRequest extends KeyRange {
  readonly type: 'range';
  /** Reads the state as of this revision; the newest by default. */
  readonly revision?: number;
  /** At most so many keys; all by default. */
  readonly limit?: number;
  /** Default `'key'`. What is equal stays in the order of the keys. */
  readonly sortBy?: SortField;
  readonly isDescending?: boolean;
  /** Leaves the values empty. */
  readonly isKeysOnly?: boolean;
  /** Also counts the keys, which takes a look at each of them. */
  readonly withCount?: boolean;
  /** Answers with the count alone. */
  readonly isCountOnly?: boolean;
  readonly minModRevision?: number;
  readonly maxModRevision?: number;
  readonly minCreateRevision?: number;
  readonly maxCreateRevision?: number;
}

export interface PutRequest {
  readonly type: 'put';
  readonly key: Uint8Array;
  /** `null` keeps the value that is there. */
  readonly value: Uint8Array | null;
  /** `null` keeps the lease that is there; `0n`, the default, is none. */
  readonly lease?: bigint | null;
  /** Answers with what was there before. */
  readonly withPrevious?: boolean;
}

export interface DeleteRequest extends KeyRange {
  readonly type: 'delete';
  /** Answers with what was there before. */
  readonly withPrevious?: boolean;
}

/**
 * Holds if it does for all keys of the range. For a key that does not exist numbers are 0, and comparisons of its value
 * never hold.
 */
export type Comparison = KeyRange & { readonly is: '=' | '!=' | '<' | '>' } & (
    | { readonly field: 'version' | 'createRevision' | 'modRevision'; readonly operand: number }
    | { readonly field: 'lease'; readonly operand: bigint }
    | { readonly field: 'value'; readonly operand: Uint8Array }
  );

export type Operation = RangeRequest | PutRequest | DeleteRequest | TransactionRequest;

/**
 * Runs `success` if all comparisons hold, else `failure`: all in one revision. Comparisons, also those of transactions
 * within it, see the state before it; ranges see what was done before them.
 */
export interface TransactionRequest {
  readonly type: 'transaction';
  readonly compare: readonly Comparison[];
  readonly success: readonly Operation[];
  readonly failure: readonly Operation[];
}

/** Forgets what was before this revision. It stays readable itself. */
export interface CompactRequest {
  readonly type: 'compact';
  readonly revision: number;
}

export interface GrantRequest {
  readonly type: 'grant';
  /** Any 64-bit number but `0n`, chosen by the caller. */
  readonly lease: bigint;
  readonly ttlMs: number;
  /** Also puts a key that ends with it. */
  readonly put?: { readonly key: Uint8Array; readonly value: Uint8Array };
}

/** Lets the time of leases begin anew. */
export interface RenewRequest {
  readonly type: 'renew';
  readonly leases: readonly bigint[];
}

/** Ends a lease and deletes its keys. */
export interface RevokeRequest {
  readonly type: 'revoke';
  readonly lease: bigint;
  /**
   * Only if the lease still is in this period: each grant and renewal begins one, with a number of its own. For those who
   * end it because its time is over, while a renewal may be on its way.
   */
  readonly period?: number;
}

export type SingleRequest = Operation | CompactRequest | GrantRequest | RenewRequest | RevokeRequest;

/**
 * For those who have many at once: one entry of the log instead of many. Each request is done as if it had come by itself,
 * with a revision of its own, whatever becomes of the others.
 */
export interface BatchRequest {
  readonly type: 'batch';
  readonly requests: readonly SingleRequest[];
}

/** What goes through the log. */
export type Request = SingleRequest | BatchRequest;

/** All answers have the revision of the state that they show. */
export interface RangeResponse {
  readonly type: 'range';
  readonly revision: number;
  readonly keyValues: readonly KeyValue[];
  /** Keys in the range, whatever was filtered or cut off by the limit; `null` if it was not asked for. */
  readonly count: number | null;
  /** Did the limit cut off keys? */
  readonly hasMore: boolean;
}

export interface PutResponse {
  readonly type: 'put';
  readonly revision: number;
  /** `null` if there was nothing or it was not asked for. */
  readonly previous: KeyValue | null;
}

export interface DeleteResponse {
  readonly type: 'delete';
  readonly revision: number;
  readonly deleted: number;
  /** Empty if it was not asked for. */
  readonly previous: readonly KeyValue[];
}

export interface TransactionResponse {
  readonly type: 'transaction';
  readonly revision: number;
  /** Did the comparisons hold? */
  readonly succeeded: boolean;
  /** One for each operation that was run. */
  readonly responses: readonly OperationResponse[];
}

export type OperationResponse = RangeResponse | PutResponse | DeleteResponse | TransactionResponse;

export interface RenewResponse {
  readonly type: 'renew';
  readonly revision: number;
  /** Those that had not ended before. */
  readonly renewed: readonly bigint[];
}

/** Of a request that only tells that it is done. */
export interface DoneResponse {
  readonly type: 'done';
  readonly revision: number;
}

/** Nothing was changed. */
export interface RefusedResponse {
  readonly type: 'refused';
  readonly code: CoordinationErrorCode;
  readonly message: string;
}

export type SingleResponse = OperationResponse | RenewResponse | DoneResponse | RefusedResponse;

export interface BatchResponse {
  readonly type: 'batch';
  /** One for each request. */
  readonly responses: readonly SingleResponse[];
}

export type Response = SingleResponse | BatchResponse;
