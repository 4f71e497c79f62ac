/** The errors that groups add to the errors of `zlayer-consensus`. docs/reference/errors.md explains each code. */
import { ConsensusError } from 'zlayer-consensus';
import { declareRemoteError } from 'zlayer-consensus/extension';
import { schema as is } from 'zlayer-consensus/toolkit';

/** For each code, whether the failed call may be retried. */
export const GROUP_ERROR_CODES = { NO_GROUP: 'never', NO_REPLICA: 'safe' } as const;

declare module 'zlayer-consensus' {
  interface ErrorClasses {
    readonly NO_GROUP: NoGroupError;
    readonly NO_REPLICA: NoReplicaError;
  }
}

/** The group does not exist: it was never written to, or was deleted. The call had no effect. */
export class NoGroupError extends ConsensusError {
  /** The HTTP status code that `httpStatus` returns for this error. */
  readonly status = 404;

  constructor(message: string) {
    super({ code: 'NO_GROUP', retry: GROUP_ERROR_CODES.NO_GROUP }, message);
  }
}

/** This host has no working replica of the group, and the call had no effect. */
export class NoReplicaError extends ConsensusError {
  /** The addresses of the other hosts that have a replica, if they are known. */
  readonly addresses: readonly string[];

  constructor(message: string, addresses: readonly string[] = [], cause?: unknown) {
    super({ code: 'NO_REPLICA', retry: GROUP_ERROR_CODES.NO_REPLICA }, message, cause);
    this.addresses = addresses;
  }
}

declareRemoteError('NO_GROUP', {}, (_details, message) => new NoGroupError(message));
declareRemoteError(
  'NO_REPLICA',
  { addresses: is.array(is.string) },
  ({ addresses }, message) => new NoReplicaError(message, addresses),
);
