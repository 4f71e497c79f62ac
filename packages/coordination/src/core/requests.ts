/**
 * Requests and responses of the key-value store. They have the same semantics as etcd's v3 API.
 *
 * Revisions and versions increase by one and are safe integers. Lease IDs are 64-bit numbers chosen by clients, so they
 * are bigints.
 */
import type { CoordinationErrorCode } from '../errors.ts';

/** A key with its value and metadata, in bytes. */
export interface KeyValue {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  /** The revision of the first put since the key was last deleted. */
  readonly createRevision: number;
  /** The revision of the last put. */
  readonly modRevision: number;
  /** The number of puts since the key was created. */
  readonly version: number;
  /** The ID of the lease that the key is attached to; `0n` for none. */
  readonly lease: bigint;
}

/** One key, or the keys in `[key, end)`. If `end` is a single zero byte, the range has no upper bound. */
export interface KeyRange {
  readonly key: Uint8Array;
  readonly end?: Uint8Array;
}

/**
 * The first part of a range, which the proposing node has already scanned. The part ends before `key`, and was read at
 * `revision`. For a delete, the part had no keys. For a comparison, all of its keys satisfied the comparison.
 *
 * Within that part, `apply` visits only the keys that have changed since `revision`, so a long scan does not block
 * every node. `StepwiseReader.prepare` adds a `ScannedPart` to a request.
 */
export interface ScannedPart {
  readonly revision: number;
  readonly key: Uint8Array;
}

/** The fields by which a range can be sorted. */
export type SortField = 'key' | 'version' | 'createRevision' | 'modRevision' | 'value';

/** Reads a key or a range of keys. */
export interface RangeRequest extends KeyRange {
  readonly type: 'range';
  /** Reads the store as of this revision. Default: the current revision. */
  readonly revision?: number;
  /** The maximum number of keys to return. Default: no limit. */
  readonly limit?: number;
  /**
   * Limits the total size of the returned keys and values, in bytes. The key that reaches the limit is still included,
   * and `hasMore` is set if further keys match. Default: no limit.
   */
  readonly limitBytes?: number;
  /** Default `'key'`. Ties are returned in key order. */
  readonly sortBy?: SortField;
  readonly isDescending?: boolean;
  /** Returns empty values. */
  readonly isKeysOnly?: boolean;
  /** Also counts the keys in the range, which requires a scan of the whole range. */
  readonly withCount?: boolean;
  /** Returns only the count. */
  readonly isCountOnly?: boolean;
  readonly minModRevision?: number;
  readonly maxModRevision?: number;
  readonly minCreateRevision?: number;
  readonly maxCreateRevision?: number;
}

/** Creates or overwrites a key. */
export interface PutRequest {
  readonly type: 'put';
  readonly key: Uint8Array;
  /** `null` keeps the current value. */
  readonly value: Uint8Array | null;
  /** `null` keeps the current lease. `0n`, the default, means no lease. */
  readonly lease?: bigint | null;
  /** Returns the previous key-value pair. */
  readonly withPrevious?: boolean;
}

/** Deletes a key or a range of keys. */
export interface DeleteRequest extends KeyRange {
  readonly type: 'delete';
  /** Returns the deleted key-value pairs. */
  readonly withPrevious?: boolean;
  /**
   * If the range has more keys than this, the deletion is deferred: it takes effect at once and atomically, but only
   * this many rows are removed now, and the rest by `SweepRequest`s. Watchers receive the deletion once all of its rows
   * are removed. The requests of a batch share the limit. Within a transaction, this field is ignored, and the
   * transaction's `keysPerStep` applies. Default: no limit.
   */
  readonly keysPerStep?: number;
  readonly scanned?: ScannedPart;
}

/**
 * A condition of a transaction. It must be true for every key in the range. For a missing key, numeric fields are 0 and
 * value comparisons are always false.
 */
export type Comparison = KeyRange & { readonly is: '=' | '!=' | '<' | '>'; readonly scanned?: ScannedPart } & (
    | { readonly field: 'version' | 'createRevision' | 'modRevision'; readonly operand: number }
    | { readonly field: 'lease'; readonly operand: bigint }
    | { readonly field: 'value'; readonly operand: Uint8Array }
  );

/** A request that can be part of a transaction. */
export type Operation = RangeRequest | PutRequest | DeleteRequest | TransactionRequest;

/**
 * Runs `success` if all comparisons are true and `failure` otherwise, atomically and in one revision. Comparisons,
 * including those of nested transactions, see the state before the transaction. Ranges see the effects of the
 * operations before them.
 */
export interface TransactionRequest {
  readonly type: 'transaction';
  readonly compare: readonly Comparison[];
  readonly success: readonly Operation[];
  readonly failure: readonly Operation[];
  /**
   * Limits the work of applying the transaction. Larger deletes are deferred, as in `DeleteRequest`. Once its range
   * reads have visited this many rows in total, they return `isDeferred` instead of a result. Ignored in a nested
   * transaction. Default: no limit.
   */
  readonly keysPerStep?: number;
}

/** Discards the history before `revision`. That revision itself remains readable. */
export interface CompactRequest {
  readonly type: 'compact';
  readonly revision: number;
}

/**
 * Continues the oldest deferred deletion, or else deletes a part of the compacted history. The leader proposes it while
 * a deletion is unfinished. Every other request also deletes a little history.
 */
export interface SweepRequest {
  readonly type: 'sweep';
  /** The maximum number of keys or changes to process. Default `KEYS_PER_STEP`. */
  readonly keysPerStep?: number;
  /**
   * Also deletes the values that the compaction revision itself has replaced or deleted, as etcd does. Watchers of that
   * revision then get no `previous`. By default, these values stay until the next compaction.
   */
  readonly includesPrevious?: boolean;
}

/** A key from another store. No two keys may have the same `modRevision` and `subRevision`. */
export interface ImportedKey extends KeyValue {
  /** The position of the key's last put among the changes of its revision. */
  readonly subRevision: number;
}

/**
 * Adds keys with their revisions and versions, and advances the store to `revision`, which is marked as compacted. It
 * is accepted only while no key has been written, except by imports with the same `revision`. Grant the keys' leases
 * first.
 */
export interface ImportRequest {
  readonly type: 'import';
  /** The store's revision after the import. It must be greater than every revision of the keys. */
  readonly revision: number;
  readonly keys: readonly ImportedKey[];
}

/** Creates a lease. */
export interface GrantRequest {
  readonly type: 'grant';
  /** The lease ID, chosen by the caller: any signed 64-bit number except `0n`. */
  readonly lease: bigint;
  readonly ttlMs: number;
  /** Also puts a key that is attached to the new lease. */
  readonly put?: { readonly key: Uint8Array; readonly value: Uint8Array };
}

/** Restarts the TTL of leases. */
export interface RenewRequest {
  readonly type: 'renew';
  readonly leases: readonly bigint[];
}

/**
 * Records the time that leases have left, so that a later leader does not restart their whole TTL (etcd:
 * `LeaseCheckpoint`). Only the leader proposes it. A renewal through the log clears the recorded time.
 */
export interface CheckpointRequest {
  readonly type: 'checkpoint';
  /**
   * The term in which the times were measured. If the request is appended in another term, it has no effect, because
   * the leases may have been renewed in between.
   */
  readonly term: number;
  /**
   * The remaining time of each lease. A lease is left unchanged if it has been renewed through the log since, which
   * gives it a new `period`. See `RevokeRequest.period`.
   */
  readonly leases: readonly { readonly lease: bigint; readonly period: number; readonly leftMs: number }[];
}

/** Revokes a lease and deletes its keys. */
export interface RevokeRequest {
  readonly type: 'revoke';
  readonly lease: bigint;
  /**
   * Revokes the lease only if it is still in this period. Each grant and each replicated renewal starts a period with a
   * new number. The leader sets this field when it revokes an expired lease, so that the revocation fails if a renewal
   * is applied first.
   */
  readonly period?: number;
  /**
   * Revokes the lease only if it has no key. The leader sets this field for a hidden lease, so that the revocation fails
   * if a put is applied first.
   */
  readonly ifUnused?: true;
  /** If the lease has more keys than this, their deletion is deferred: see `DeleteRequest`. Default `KEYS_PER_STEP`. */
  readonly keysPerStep?: number;
}

/**
 * A replicated value outside the key space, for a server that is built on the store. Changing it creates no revision
 * and no watch event.
 */
export interface Setting {
  /** The number of times that the setting has been written. */
  readonly version: number;
  /** Plain data; `null` if it was never set. */
  readonly value: unknown;
}

/** Replaces a setting if it still has this version. Otherwise the request is rejected with `SETTING_CHANGED`. */
export interface SettingRequest extends Setting {
  readonly type: 'setting';
  /** 1 to 64 lower-case letters. */
  readonly name: string;
}

/** Any request except a batch. */
export type SingleRequest = (
  | Operation
  | CompactRequest
  | SweepRequest
  | ImportRequest
  | GrantRequest
  | RenewRequest
  | CheckpointRequest
  | RevokeRequest
  | SettingRequest
) & {
  /**
   * Rejects the request with `SETTING_CHANGED` unless the store still has this `settingsVersion`. A server sets this
   * field after checking the request against settings such as permissions. The request then fails if the settings have
   * changed since the check.
   */
  readonly settingsVersion?: number;
};

/**
 * Several requests in one log entry. Each request is applied as if it had been proposed alone: it gets its own revision
 * and succeeds or fails independently.
 */
export interface BatchRequest {
  readonly type: 'batch';
  readonly requests: readonly SingleRequest[];
}

/** Any request that can be proposed. */
export type Request = SingleRequest | BatchRequest;

/** The result of a range read. In every response, `revision` is the store's revision after the request. */
export interface RangeResponse {
  readonly type: 'range';
  readonly revision: number;
  readonly keyValues: readonly KeyValue[];
  /** The number of keys in the range before filters and `limit`; `null` unless requested. */
  readonly count: number | null;
  /** True if `limit` or `limitBytes` cut off further keys. */
  readonly hasMore: boolean;
  /** Set if a transaction has deferred the read. The result is then empty; see `StepwiseReader.complete`. */
  readonly isDeferred?: true;
}

/** The result of a put. */
export interface PutResponse {
  readonly type: 'put';
  readonly revision: number;
  /** `null` if the key did not exist or `withPrevious` was not set. */
  readonly previous: KeyValue | null;
}

/** The result of a delete, with the number of deleted keys. */
export interface DeleteResponse {
  readonly type: 'delete';
  readonly revision: number;
  readonly deleted: number;
  /** Empty unless `withPrevious` was set. */
  readonly previous: readonly KeyValue[];
  /** Set if the deletion or its result was deferred. `deleted` is then 0 and `previous` empty; see `StepwiseReader.complete`. */
  readonly isDeferred?: true;
}

/** The result of a transaction. */
export interface TransactionResponse {
  readonly type: 'transaction';
  readonly revision: number;
  /** True if all comparisons were true. */
  readonly succeeded: boolean;
  /** One response for each operation that ran. */
  readonly responses: readonly OperationResponse[];
}

/** The result of an `Operation`. */
export type OperationResponse = RangeResponse | PutResponse | DeleteResponse | TransactionResponse;

/** The result of a renewal. */
export interface RenewResponse {
  readonly type: 'renew';
  readonly revision: number;
  /** The requested leases that still existed. */
  readonly renewed: readonly bigint[];
}

/** The response to a request that has no result, such as a compaction, a grant or a revocation. */
export interface DoneResponse {
  readonly type: 'done';
  readonly revision: number;
}

/** The response to a rejected request. Nothing was changed. */
export interface RejectedResponse {
  readonly type: 'rejected';
  readonly code: CoordinationErrorCode;
  readonly message: string;
}

/** The result of a `SingleRequest`. */
export type SingleResponse = OperationResponse | RenewResponse | DoneResponse | RejectedResponse;

/** The result of a batch. */
export interface BatchResponse {
  readonly type: 'batch';
  /** One response for each request, in order. */
  readonly responses: readonly SingleResponse[];
}

/** The result of any `Request`. */
export type Response = SingleResponse | BatchResponse;
