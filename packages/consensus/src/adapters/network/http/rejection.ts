/**
 * Classifies the requests that a service rejects: the metric label, the HTTP status, and the error that is returned.
 */
import { ConsensusError, type ErrorCode, type PeerRefusedReason, UnauthenticatedError } from '../../../base/errors.ts';
import { isError } from '../../../base/realm.ts';

export type HttpHeaders = Readonly<Record<string, string>>;

/** The reason why a service rejected a request or closed a stream. */
export type RejectionKind =
  PeerRefusedReason | 'unauthenticated' | 'forbidden' | 'not-ready' | 'malformed' | 'no-such-endpoint' | 'failed';

/** The default HTTP status of each kind. */
export const STATUSES: Readonly<Record<RejectionKind, number>> = {
  unauthenticated: 401,
  forbidden: 403,
  version: 426,
  cluster: 409,
  superseded: 409,
  node: 409,
  instance: 409,
  address: 409,
  'not-ready': 503,
  malformed: 400,
  'no-such-endpoint': 404,
  failed: 500,
};

/** The kind for each error code. `PEER_REFUSED` carries its own kind, and all other codes map to `failed`. */
const KINDS: { readonly [code in ErrorCode]?: RejectionKind } = {
  UNAUTHENTICATED: 'unauthenticated',
  PERMISSION_DENIED: 'forbidden',
  PROTOCOL: 'malformed',
  SERIALIZATION: 'malformed',
  BUSY: 'not-ready',
  UNREACHABLE: 'not-ready',
  STOPPED: 'not-ready',
  FATAL: 'not-ready',
};

/** Generic errors that replace the real one in the response, so that details appear only in the node's log. */
const GENERIC_ERRORS: { readonly [kind in RejectionKind]?: Error } = {
  unauthenticated: new UnauthenticatedError('a valid credential is required'),
  failed: new Error('the node could not serve the request; see its log'),
};

export class HttpRejection extends Error {
  readonly kind: RejectionKind;
  readonly status: number;
  readonly headers: HttpHeaders;
  /** The error that is sent to the caller. */
  readonly error: Error;

  constructor(kind: RejectionKind, error: Error, status: number = STATUSES[kind], headers: HttpHeaders = {}) {
    // For `forbidden`, `cause` is the exception that the application's `authorize` hook threw. Add it to this message,
    // which is logged but not sent to the caller.
    const hasHookError = kind === 'forbidden' && error.cause !== undefined;
    super(hasHookError ? `${error.message}: ${error.cause}` : error.message);
    this.kind = kind;
    this.status = status;
    this.headers = headers;
    this.error = GENERIC_ERRORS[kind] ?? error;
  }
}

/** Classifies any error that was thrown while serving a request. */
export function toRejection(error: unknown): HttpRejection {
  if (error instanceof HttpRejection) {
    return error;
  }
  if (!ConsensusError.is(error)) {
    return new HttpRejection('failed', isError(error) ? error : new Error(String(error)));
  }
  // Check the code and not the class, because the error may come from another copy of this package.
  const kind = error.code === 'PEER_REFUSED' ? error.reason : KINDS[error.code];
  return new HttpRejection(kind ?? 'failed', error);
}
