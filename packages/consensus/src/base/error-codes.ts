/** The codes of all errors, and what each says about calling again. */

/**
 * Every code, once and for all: a code is never reused. `retry` tells whether calling again is
 * - `safe`: the request was certainly not applied; if this node has stopped, use another;
 * - `unsafe`: it may have been applied, or still may be;
 * - `never`: the same call can't succeed.
 */
export const ERROR_CODES = {
  CONFIG: 'never',
  NO_CLUSTER: 'never',
  NOT_LEADER: 'safe',
  BUSY: 'safe',
  NO_SPACE: 'safe',
  PAYLOAD_TOO_LARGE: 'never',
  SERIALIZATION: 'never',
  INVALID_REQUEST: 'never',
  APPLY_FAILED: 'never',
  TIMEOUT: 'safe',
  QUORUM_NOT_ENOUGH: 'safe',
  LEASE_EXPIRED: 'safe',
  SESSION_EXPIRED: 'safe',
  INDETERMINATE: 'unsafe',
  COMPACTED: 'never',
  MEMBERSHIP: 'never',
  CHANGE_IN_PROGRESS: 'safe',
  ALREADY_INITIALIZED: 'never',
  TRANSFER: 'safe',
  UNREACHABLE: 'safe',
  PEER_REFUSED: 'never',
  UNAUTHENTICATED: 'never',
  PROTOCOL: 'never',
  STORAGE: 'never',
  CORRUPTION: 'never',
  IDENTITY: 'never',
  SNAPSHOT: 'safe',
  FATAL: 'safe',
  STOPPED: 'safe',
} as const;

/** The value to match on. docs/reference/errors.md explains each code and what to do. */
export type ErrorCode = keyof typeof ERROR_CODES;
/** May the same call be made again? See `ERROR_CODES`. */
export type Retry = 'safe' | 'unsafe' | 'never';
