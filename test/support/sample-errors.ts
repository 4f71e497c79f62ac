import * as library from 'zlayer-consensus';

const logId = { term: 3, index: 9 };
const thrown = { name: 'RangeError', message: 'too many', fields: { count: 7 } };

/** Creates an error of each code of the library, with values in its fields. */
export const SAMPLE_ERRORS: { readonly [Code in keyof typeof library.ERROR_CODES]: () => library.ErrorClasses[Code] } =
  {
    CONFIG: () => new library.ConfigError([{ field: 'id', rule: 'must be positive' }]),
    NO_CLUSTER: () => new library.NoClusterError(2),
    NOT_LEADER: () => new library.NotLeaderError(2, 3, { addr: 'c:9000' }),
    BUSY: () => new library.BusyError('maxPendingReads', 'a sample', 5),
    NO_SPACE: () => new library.NoSpaceError([1, 2], 100),
    PAYLOAD_TOO_LARGE: () => new library.PayloadTooLargeError(200, 100),
    SERIALIZATION: () => new library.SerializationError('a sample'),
    INVALID_REQUEST: () => new library.InvalidRequestError(thrown),
    APPLY_FAILED: () => new library.ApplyFailedError(logId, true, thrown),
    MIGRATION_FAILED: () => new library.MigrationFailedError('a sample'),
    TIMEOUT: () => new library.TimeoutError('a sample', 100),
    QUORUM_NOT_ENOUGH: () => new library.QuorumNotEnoughError([1, 2, 3], [2]),
    LEASE_EXPIRED: () => new library.LeaseExpiredError('a sample'),
    SESSION_EXPIRED: () => new library.SessionExpiredError('a sample'),
    INDETERMINATE: () => new library.IndeterminateError('a sample', { logId }),
    MEMBERSHIP: () => new library.MembershipError('a sample'),
    CHANGE_IN_PROGRESS: () => new library.ChangeInProgressError({ term: 1, index: 1 }, logId),
    ALREADY_INITIALIZED: () => new library.AlreadyInitializedError(logId, 'a sample'),
    TRANSFER: () => new library.TransferError('a sample'),
    UNREACHABLE: () => new library.UnreachableError('c:9000', 'a sample'),
    PEER_REFUSED: () => new library.PeerRefusedError('node', 'a sample'),
    UNAUTHENTICATED: () => new library.UnauthenticatedError('a sample'),
    PERMISSION_DENIED: () => new library.PermissionDeniedError('a sample'),
    PROTOCOL: () => new library.ProtocolError('a sample'),
    STORAGE: () => new library.StorageError('a sample'),
    CORRUPTION: () => new library.CorruptionError('a sample'),
    IDENTITY: () => new library.IdentityError('a sample', 'data-lost'),
    REPLAY_DIFFERS: () => new library.ReplayDiffersError(2, logId, { description: 'a sample', override: '2:9' }),
    SNAPSHOT: () => new library.SnapshotError('a sample'),
    FATAL: () => new library.FatalError(2, 'a sample'),
    STOPPED: () => new library.StoppedError(2),
  };
