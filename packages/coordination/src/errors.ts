/** The errors of this package. Match on `code`; messages may change. A rejected request has changed nothing. */
import { ConsensusError, CorruptionError } from 'zlayer-consensus';

export const COORDINATION_ERROR_CODES = {
  EMPTY_KEY: 'never',
  KEY_TOO_LONG: 'never',
  INVERTED_RANGE: 'never',
  FUTURE_REVISION: 'never',
  COMPACTED: 'never',
  KEY_NOT_FOUND: 'never',
  DUPLICATE_KEY: 'never',
  TOO_MANY_OPERATIONS: 'never',
  LEASE_NOT_FOUND: 'never',
  LEASE_EXISTS: 'never',
  LEASE_RENEWED: 'never',
  LEASE_ENDED: 'never',
  TTL_TOO_LONG: 'never',
  SETTING_CHANGED: 'never',
  MALFORMED: 'never',
  CONDITION_FAILED: 'never',
  LOCK_HELD: 'safe',
  STALE: 'safe',
  CLOSED: 'safe',
} as const;

declare module 'zlayer-consensus' {
  interface ErrorClasses extends Readonly<Record<CoordinationErrorCode, CoordinationError>> {
    readonly COMPACTED: RevisionCompactedError;
  }
}

/** The code of a `CoordinationError`. docs/reference/errors.md explains each. */
export type CoordinationErrorCode = keyof typeof COORDINATION_ERROR_CODES;

/** A request was rejected by the store, or a lease or watch has ended. */
export class CoordinationError extends ConsensusError {
  declare readonly code: CoordinationErrorCode;

  /** @param code - For `COMPACTED`, use `RevisionCompactedError`. */
  constructor(code: Exclude<CoordinationErrorCode, 'COMPACTED'>, message: string, cause?: unknown) {
    // A newer node may send a code that this release does not know.
    super({ code, retry: COORDINATION_ERROR_CODES[code] ?? 'never' }, message, cause);
    // Clients recognize the errors of a node by this name.
    this.name = 'CoordinationError';
  }
}

/** The error `COMPACTED`, with the revision from which a read or a watch can continue. */
export class RevisionCompactedError extends CoordinationError {
  /**
   * The oldest revision that can be read or watched. It is `null` if the error comes from a write, such as a `txn` or a
   * `compact`.
   */
  readonly compactRevision: number | null;

  constructor(compactRevision: number | null, message: string) {
    // Safe: the base class excludes `COMPACTED` only because that code needs `compactRevision`, which this class has.
    super('COMPACTED' as never, message);
    this.compactRevision = compactRevision;
  }
}

export function compactedError(revision: number, compactRevision: number): RevisionCompactedError {
  const message = `revision ${revision} has been compacted; the oldest available revision is ${compactRevision}`;
  return new RevisionCompactedError(compactRevision, message);
}

/** Returns the error for a response of the type `rejected`. */
export function rejectionError({ code, message }: Pick<CoordinationError, 'code' | 'message'>): CoordinationError {
  return code === 'COMPACTED' ? new RevisionCompactedError(null, message) : new CoordinationError(code, message);
}

/** Reports corruption of the local state. Unlike a rejection, this error stops the node when `apply` throws it. */
export function corruptStateError(problem: string): Error {
  return new CorruptionError(
    `the key-value store of this node is corrupt: ${problem} (see docs/reference/errors.md#corruption)`,
  );
}
