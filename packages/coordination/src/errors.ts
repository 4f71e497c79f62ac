/** The errors of this package. Match on `code`; messages may change. A rejected request has changed nothing. */
import { CorruptionError } from 'zlayer-consensus';

/**
 * The reason for a `CoordinationError`.
 *
 * - `EMPTY_KEY`: the key is empty.
 * - `KEY_TOO_LONG`: a key or a range bound exceeds `KEY_BYTES_MAX`.
 * - `INVERTED_RANGE`: the end of the range is before its start.
 * - `FUTURE_REVISION`: the revision does not exist yet.
 * - `COMPACTED`: the revision has been compacted; read or watch from a newer one.
 * - `KEY_NOT_FOUND`: a put tried to keep the value or lease of a key that does not exist.
 * - `DUPLICATE_KEY`: a transaction would change a key twice.
 * - `TOO_MANY_OPERATIONS`: a transaction has too many comparisons or operations.
 * - `LEASE_NOT_FOUND`: the lease expired, was revoked or never existed.
 * - `LEASE_EXISTS`: another lease has this ID.
 * - `LEASE_RENEWED`: a conditional revocation failed because the lease was renewed.
 * - `LEASE_ENDED`: the holder has lost its lease, and with it any lock, leadership or registration.
 * - `TTL_TOO_LONG`: the TTL exceeds `LEASE_TTL_MS_MAX`.
 * - `SETTING_CHANGED`: a setting no longer has the expected version.
 * - `MALFORMED`: a field has an invalid type or value.
 * - `STALE`: the node is not ready, so its keys may be out of date. Reported by `freshness`, never thrown.
 * - `CLOSED`: the node or client was shut down.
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
  | 'SETTING_CHANGED'
  | 'MALFORMED'
  | 'STALE'
  | 'CLOSED';

/** A request was rejected by the store, or a lease or watch has ended. */
export class CoordinationError extends Error {
  readonly code: CoordinationErrorCode;

  constructor(code: CoordinationErrorCode, message: string, options?: ErrorOptions) {
    super(message, options);
    this.name = 'CoordinationError';
    this.code = code;
  }
}

/** The `COMPACTED` error of a read or a watch, with the revision from which the caller can continue. */
export class RevisionCompactedError extends CoordinationError {
  /** The oldest revision that can be read or watched. */
  readonly compactRevision: number;

  constructor(revision: number, compactRevision: number) {
    super('COMPACTED', `revision ${revision} has been compacted; the oldest available revision is ${compactRevision}`);
    this.compactRevision = compactRevision;
  }
}

/** Reports corruption of the local state. Unlike a rejection, this error stops the node when `apply` throws it. */
export function corruptStateError(problem: string): Error {
  const hint = 'remove this node from the cluster and add it again with an empty directory';
  return new CorruptionError(`the key-value store of this node is corrupt: ${problem}; ${hint}`);
}
