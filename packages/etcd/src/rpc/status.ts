/** Why a call fails, in the words of etcd: its clients know them by code and text. */

import { ConsensusError } from 'zlayer-consensus';
import { CoordinationError, type CoordinationErrorCode } from 'zlayer-coordination';
import { formatMembershipError } from '../member/operator-messages.ts';
import { status } from './status-codes.ts';

/** Ends a call. */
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

/** The texts are those of etcd's `rpctypes`; a code without one keeps its own message. */
const REFUSALS: Readonly<Partial<Record<CoordinationErrorCode, readonly [code: number, details: string]>>> = {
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

export function refusal(code: CoordinationErrorCode, message: string): StatusError {
  return new StatusError(...(REFUSALS[code] ?? [status.INVALID_ARGUMENT, message]));
}

/**
 * What may have been applied gets a code after which no client sends it again by itself. Go's does after
 * DEADLINE_EXCEEDED, npm's etcd3 also after UNAVAILABLE, UNKNOWN and ABORTED. Go's knows the error by its words alone.
 */
export function statusOf(error: unknown): StatusError {
  if (error instanceof StatusError) {
    return error;
  }
  if (error instanceof CoordinationError) {
    return refusal(error.code, error.message);
  }
  if (!ConsensusError.is(error)) {
    return new StatusError(status.UNKNOWN, error instanceof Error ? error.message : String(error));
  }
  switch (error.code) {
    case 'INDETERMINATE':
      return new StatusError(status.FAILED_PRECONDITION, TIMED_OUT);
    case 'BUSY':
      return new StatusError(status.RESOURCE_EXHAUSTED, 'etcdserver: too many requests');
    case 'NO_SPACE':
      return new StatusError(status.RESOURCE_EXHAUSTED, NO_SPACE);
    case 'PAYLOAD_TOO_LARGE':
      return new StatusError(status.INVALID_ARGUMENT, 'etcdserver: request is too large');
    case 'MEMBERSHIP':
      return new StatusError(status.FAILED_PRECONDITION, formatMembershipError(error));
    case 'TRANSFER':
      // Not UNAVAILABLE: Go's client would ask again and again, and writes wait during each attempt.
      return new StatusError(status.UNKNOWN, `${TIMED_OUT}, leader transfer took too long`);
    case 'STOPPED':
    case 'FATAL':
      return new StatusError(status.UNAVAILABLE, 'etcdserver: server stopped');
    default:
      // A read, or a write that certainly was not applied.
      return error.retry === 'safe'
        ? new StatusError(status.UNAVAILABLE, TIMED_OUT)
        : new StatusError(status.UNKNOWN, error.message);
  }
}

/** A write whose time is over, and which certainly was not applied, ends as in etcd. */
export function statusOfWrite(error: unknown): StatusError {
  const usual = statusOf(error);
  const isLate = usual.details === TIMED_OUT && usual.code === status.UNAVAILABLE;
  return isLate ? new StatusError(status.DEADLINE_EXCEEDED, 'context deadline exceeded') : usual;
}
