/** The replicated users and roles, and what they permit. */
import { StatusError, status } from '../../grpc/status.ts';

/** One key, or the keys in `[key, rangeEnd)`. A `rangeEnd` of one zero byte means no upper bound. */
export interface Keys {
  readonly key: Uint8Array;
  readonly rangeEnd: Uint8Array;
}

export interface Permission extends Keys {
  /** 0 allows reads, 1 writes, and 2 both. */
  readonly permType: number;
}

export interface AuthRole {
  readonly name: string;
  readonly permissions: readonly Permission[];
}

export interface AuthUser {
  readonly name: string;
  /** A bcrypt hash; `null` for a user who has no password. */
  readonly password: string | null;
  readonly roles: readonly string[];
}

export interface AuthState {
  /** The secret that signs this package's own tokens (tokens.ts); `null` while authentication is disabled. */
  readonly tokenKey: string | null;
  /** etcd's auth revision, which increases with every change except `AuthEnable`. */
  readonly revision: number;
  readonly users: readonly AuthUser[];
  readonly roles: readonly AuthRole[];
}

export const NO_AUTH: AuthState = { tokenKey: null, revision: 1, users: [], roles: [] };

/** The name of the role that may do everything, and of the user who must have it. */
export const ROOT = 'root';

export const PERMISSION_TYPES = { read: 0, write: 1, readWrite: 2 } as const;

/** The gRPC code and the message of each authentication error, as in etcd's `rpctypes`. */
const ERRORS = {
  noRootUser: ['FAILED_PRECONDITION', 'root user does not exist'],
  noRootRole: ['FAILED_PRECONDITION', 'root user does not have root role'],
  userExists: ['FAILED_PRECONDITION', 'user name already exists'],
  userEmpty: ['INVALID_ARGUMENT', 'user name is empty'],
  userNotFound: ['FAILED_PRECONDITION', 'user name not found'],
  roleExists: ['FAILED_PRECONDITION', 'role name already exists'],
  roleEmpty: ['INVALID_ARGUMENT', 'role name is empty'],
  roleNotFound: ['FAILED_PRECONDITION', 'role name not found'],
  roleNotGranted: ['FAILED_PRECONDITION', 'role is not granted to the user'],
  permissionNotGiven: ['INVALID_ARGUMENT', 'permission not given'],
  permissionNotGranted: ['FAILED_PRECONDITION', 'permission is not granted to the role'],
  permissionDenied: ['PERMISSION_DENIED', 'permission denied'],
  failed: ['INVALID_ARGUMENT', 'authentication failed, invalid user ID or password'],
  notEnabled: ['FAILED_PRECONDITION', 'authentication is not enabled'],
  invalidToken: ['UNAUTHENTICATED', 'invalid auth token'],
  oldRevision: ['INVALID_ARGUMENT', 'revision of auth store is old'],
  invalidManagement: ['INVALID_ARGUMENT', 'invalid auth management'],
  tooManyRequests: ['RESOURCE_EXHAUSTED', 'too many requests'],
} as const;

export function authError(name: keyof typeof ERRORS): StatusError {
  const [code, details] = ERRORS[name];
  return new StatusError(status[code], `etcdserver: ${details}`);
}

/** True if the permissions of the user's roles together cover all of these keys. */
export function isPermitted(auth: AuthState, user: AuthUser, type: 'read' | 'write', keys: Keys): boolean {
  const denied = firstDenied(auth, user, type, keys.key);
  const end = endOf(keys);
  if (denied === null) {
    return true;
  }
  const isBeyondRange = end !== null && Buffer.compare(denied, end) >= 0;
  // As in etcd, even an empty range needs a permission for its first key.
  const isFirstKeyPermitted = Buffer.compare(denied, keys.key) > 0;
  return isBeyondRange && isFirstKeyPermitted;
}

/** Returns the first key at or after `from` that no role of the user covers, or `null` if there is none. */
export function firstDenied(
  { roles }: AuthState,
  user: AuthUser,
  type: 'read' | 'write',
  from: Uint8Array,
): Uint8Array | null {
  const granted = roles
    .filter(({ name }) => user.roles.includes(name))
    .flatMap(({ permissions }) => permissions)
    .filter(({ permType }) => permType === PERMISSION_TYPES[type] || permType === PERMISSION_TYPES.readWrite)
    .sort((left, right) => Buffer.compare(left.key, right.key));
  let uncovered = from;
  for (const permission of granted) {
    if (Buffer.compare(permission.key, uncovered) > 0) {
      break;
    }
    const end = endOf(permission);
    if (end === null) {
      return null;
    }
    if (Buffer.compare(end, uncovered) > 0) {
      uncovered = end;
    }
  }
  return uncovered;
}

/** Returns the exclusive upper bound, or `null` if there is none. */
export function endOf({ key, rangeEnd }: Keys): Uint8Array | null {
  if (rangeEnd.byteLength === 0) {
    return Buffer.concat([key, Uint8Array.of(0)]);
  }
  const isOpen = rangeEnd.byteLength === 1 && rangeEnd[0] === 0;
  return isOpen ? null : rangeEnd;
}
