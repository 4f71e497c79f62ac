/** What a service does not serve: the kind it is counted as, its status, and what whoever asked is told. */
import type { ErrorCode } from '../../base/error-codes.ts';
import {
  ConsensusError,
  type PeerRefusedError,
  type PeerRefusedReason,
  UnauthenticatedError,
} from '../../base/errors.ts';

export type HttpHeaders = Readonly<Record<string, string>>;

/** Why something was refused. */
export type RefusalKind =
  | PeerRefusedReason
  | 'unauthenticated'
  | 'not-ready'
  | 'malformed'
  | 'no-such-endpoint'
  | 'failed';

/** The status of each kind, unless a refusal has one of its own. */
export const STATUSES: Readonly<Record<RefusalKind, number>> = {
  unauthenticated: 401,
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

/** The kind that an error stands for. `PEER_REFUSED` names its kind itself, and any other code is a failure. */
const KINDS: { readonly [code in ErrorCode]?: RefusalKind } = {
  UNAUTHENTICATED: 'unauthenticated',
  PROTOCOL: 'malformed',
  SERIALIZATION: 'malformed',
  BUSY: 'not-ready',
  UNREACHABLE: 'not-ready',
  STOPPED: 'not-ready',
  FATAL: 'not-ready',
};

/** Strangers learn nothing, and nobody learns what went wrong inside: the log has it. */
const TOLD: { readonly [kind in RefusalKind]?: Error } = {
  unauthenticated: new UnauthenticatedError('a valid credential is required'),
  failed: new Error('the node could not serve this; its log says why'),
};

export class HttpRefusal extends Error {
  readonly kind: RefusalKind;
  readonly status: number;
  readonly headers: HttpHeaders;
  /** What the sender is told. */
  readonly error: Error;

  constructor(kind: RefusalKind, error: Error, status: number = STATUSES[kind], headers: HttpHeaders = {}) {
    super(error.message);
    this.kind = kind;
    this.status = status;
    this.headers = headers;
    this.error = TOLD[kind] ?? error;
  }
}

/** Takes anything that was thrown while something was served. */
export function toRefusal(error: unknown): HttpRefusal {
  if (error instanceof HttpRefusal) {
    return error;
  }
  if (!ConsensusError.is(error)) {
    return new HttpRefusal('failed', error instanceof Error ? error : new Error(String(error)));
  }
  // A cast: the code tells, and not the class, since the error may come from another copy of this package.
  const kind = error.code === 'PEER_REFUSED' ? (error as PeerRefusedError).reason : KINDS[error.code];
  return new HttpRefusal(kind ?? 'failed', error);
}
