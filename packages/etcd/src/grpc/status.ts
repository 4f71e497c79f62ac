/** Maps errors to gRPC statuses. etcd clients recognize errors by code and text, so both must match etcd's. */
import { ConsensusError } from 'zlayer-consensus';
import { isError } from 'zlayer-consensus/toolkit';
import { CoordinationError, type CoordinationErrorCode } from 'zlayer-coordination';

/** The gRPC status codes that this server uses, named as in Go. */
export const status = {
  OK: 0,
  CANCELED: 1,
  UNKNOWN: 2,
  INVALID_ARGUMENT: 3,
  DEADLINE_EXCEEDED: 4,
  NOT_FOUND: 5,
  PERMISSION_DENIED: 7,
  RESOURCE_EXHAUSTED: 8,
  FAILED_PRECONDITION: 9,
  OUT_OF_RANGE: 11,
  UNIMPLEMENTED: 12,
  INTERNAL: 13,
  UNAVAILABLE: 14,
  UNAUTHENTICATED: 16,
} as const;

/** Returns Go's name for a status code, such as `NotFound`. */
export function nameOfStatus(code: number): string {
  const [name = 'UNKNOWN'] = Object.entries(status).find(([, each]) => each === code) ?? [];
  const words = name.split('_').map((word) => word.charAt(0) + word.slice(1).toLowerCase());
  return code === status.OK ? name : words.join('');
}

/** An error that ends a call with a gRPC status. */
export class StatusError extends Error {
  readonly code: number;
  readonly details: string;

  constructor(code: number, details: string) {
    super(details);
    this.name = 'StatusError';
    this.code = code;
    this.details = details;
  }
}

const TIMED_OUT = 'etcdserver: request timed out';
export const NO_SPACE = 'etcdserver: mvcc: database space exceeded';

/**
 * The gRPC status for each error code of the store, with the message from etcd's `rpctypes`. Codes that are not listed
 * become INVALID_ARGUMENT, and keep their own message.
 */
const REJECTIONS: Readonly<Partial<Record<CoordinationErrorCode, readonly [code: number, details: string]>>> = {
  EMPTY_KEY: [status.INVALID_ARGUMENT, 'etcdserver: key is not provided'],
  KEY_NOT_FOUND: [status.INVALID_ARGUMENT, 'etcdserver: key not found'],
  DUPLICATE_KEY: [status.INVALID_ARGUMENT, 'etcdserver: duplicate key given in txn request'],
  TOO_MANY_OPERATIONS: [status.INVALID_ARGUMENT, 'etcdserver: too many operations in txn request'],
  COMPACTED: [status.OUT_OF_RANGE, 'etcdserver: mvcc: required revision has been compacted'],
  FUTURE_REVISION: [status.OUT_OF_RANGE, 'etcdserver: mvcc: required revision is a future revision'],
  LEASE_NOT_FOUND: [status.NOT_FOUND, 'etcdserver: requested lease not found'],
  LEASE_EXISTS: [status.FAILED_PRECONDITION, 'etcdserver: lease already exists'],
  TTL_TOO_LONG: [status.OUT_OF_RANGE, 'etcdserver: too large lease TTL'],
  CLOSED: [status.UNAVAILABLE, 'etcdserver: server stopped'],
};

export function rejection(code: CoordinationErrorCode, message: string): StatusError {
  const [statusCode, details] = REJECTIONS[code] ?? [status.INVALID_ARGUMENT, message];
  return new StatusError(statusCode, details);
}

/** The status of a write that may have been applied. See `statusOf`. */
export function unknownOutcome(): StatusError {
  return new StatusError(status.FAILED_PRECONDITION, TIMED_OUT);
}

/**
 * Converts an error to a gRPC status.
 *
 * A write that may have been applied gets FAILED_PRECONDITION, which no client retries automatically. The Go client
 * would retry after DEADLINE_EXCEEDED, and npm's etcd3 also after UNAVAILABLE, UNKNOWN and ABORTED. The Go client
 * identifies errors by their message alone, so it still reports a timeout.
 */
export function statusOf(error: unknown): StatusError {
  if (error instanceof StatusError) {
    return error;
  }
  if (error instanceof CoordinationError) {
    return rejection(error.code, error.message);
  }
  if (!ConsensusError.is(error)) {
    return new StatusError(status.UNKNOWN, isError(error) ? error.message : String(error));
  }
  switch (error.code) {
    case 'INDETERMINATE':
      return unknownOutcome();
    case 'BUSY':
      return new StatusError(status.RESOURCE_EXHAUSTED, 'etcdserver: too many requests');
    case 'NO_SPACE':
      return new StatusError(status.RESOURCE_EXHAUSTED, NO_SPACE);
    case 'PAYLOAD_TOO_LARGE':
      return new StatusError(status.INVALID_ARGUMENT, 'etcdserver: request is too large');
    case 'MEMBERSHIP':
      return new StatusError(status.FAILED_PRECONDITION, error.message);
    case 'TRANSFER':
      // With UNAVAILABLE, the Go client would keep retrying the transfer, and each attempt blocks writes.
      return new StatusError(status.UNKNOWN, `${TIMED_OUT}, leader transfer took too long`);
    case 'PEER_REFUSED':
      // Other reasons occur when the leader has just removed this member, which is then about to exit.
      return error.reason === 'superseded'
        ? new StatusError(status.FAILED_PRECONDITION, error.message)
        : new StatusError(status.UNAVAILABLE, 'etcdserver: server stopped');
    case 'STOPPED':
    case 'FATAL':
      return new StatusError(status.UNAVAILABLE, 'etcdserver: server stopped');
    default:
      // `safe` means a read, or a write that was definitely not applied.
      return error.retry === 'safe'
        ? new StatusError(status.UNAVAILABLE, TIMED_OUT)
        : new StatusError(status.UNKNOWN, error.message);
  }
}

/**
 * Converts the error of a write to a gRPC status. It differs from `statusOf` in one case, as etcd does: a write that
 * timed out and was definitely not applied fails with DEADLINE_EXCEEDED.
 */
export function statusOfWrite(error: unknown): StatusError {
  const usual = statusOf(error);
  const isLate = usual.details === TIMED_OUT && usual.code === status.UNAVAILABLE;
  return isLate ? new StatusError(status.DEADLINE_EXCEEDED, 'context deadline exceeded') : usual;
}
