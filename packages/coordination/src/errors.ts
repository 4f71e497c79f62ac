/** Why a request is refused; match on `code`, messages may change. Whatever is refused has changed nothing. */
import { CorruptionError } from 'zlayer-consensus';

/**
 * - `EMPTY_KEY`: a key needs at least one byte.
 * - `KEY_TOO_LONG`: a key, or an end of a range, is longer than `KEY_BYTES_MAX`.
 * - `INVERTED_RANGE`: the range ends before it begins.
 * - `FUTURE_REVISION`: the revision does not exist yet.
 * - `COMPACTED`: the revision is no longer kept; read or watch from a newer one.
 * - `KEY_NOT_FOUND`: a put keeps the value or lease of a key that does not exist.
 * - `DUPLICATE_KEY`: a transaction would change a key twice.
 * - `TOO_MANY_OPERATIONS`: a transaction has too many comparisons or operations.
 * - `LEASE_NOT_FOUND`: the lease has ended, or never was.
 * - `LEASE_EXISTS`: the id is taken by another lease.
 * - `LEASE_RENEWED`: the lease is in another period than the one that was to be its last.
 * - `LEASE_ENDED`: a lease is over for its holder, and so is all that was held with it.
 * - `TTL_TOO_LONG`: a lease can't last longer than `LEASE_TTL_MS_MAX`.
 * - `MALFORMED`: a field has a value that no request can have.
 * - `STALE`: the node is not ready, so its keys may be out of date. Never thrown: see `freshness`.
 * - `CLOSED`: the node was stopped; watch on another one, or when it runs again.
 */
export type CoordinationErrorCode =
  | 'EMPTY_KEY'
  | 'KEY_TOO_LONG'
  | 'INVERTED_RANGE'
  | 'FUTURE_REVISION'
  | 'COMPACTED'
  | 'KEY_NOT_FOUND'
  | 'DUPLICATE_KEY'
  | 'TOO_MANY_OPERATIONS'
  | 'LEASE_NOT_FOUND'
  | 'LEASE_EXISTS'
  | 'LEASE_RENEWED'
  | 'LEASE_ENDED'
  | 'TTL_TOO_LONG'
  | 'MALFORMED'
  | 'STALE'
  | 'CLOSED';

export class CoordinationError extends Error {
  readonly code: CoordinationErrorCode;

  constructor(code: CoordinationErrorCode, message: string, options?: ErrorOptions) {
    super(message, options);
    this.name = 'CoordinationError';
    this.code = code;
  }
}

/** `COMPACTED`, with what is left. */
export class CompactedError extends CoordinationError {
  /** The oldest revision that can be read or watched. */
  readonly compactRevision: number;

  constructor(revision: number, compactRevision: number) {
    super('COMPACTED', `revision ${revision} is no longer kept, the oldest is ${compactRevision}`);
    this.compactRevision = compactRevision;
  }
}

/** No refusal: it is this node's state that is wrong, and in an apply the node stops. */
export function damagedKeys(problem: string): Error {
  const cure = 'remove this node from the cluster and add it as new';
  return new CorruptionError(`the keys of this node are damaged: ${problem}; ${cure}`);
}
