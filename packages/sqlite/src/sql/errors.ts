/** Errors of a node's database file. Match on `code`; messages may change. */

/**
 * - `FOREIGN_WRITE`: another program wrote to the file. The node replaces it with a copy from another node.
 * - `LOCKED`: another process holds the write lock. Nothing was changed; stop that process and reopen the database.
 * - `WRITE_FAILED`: SQLite's write-ahead log (WAL) could not be written or synced. It is recovered on the next open.
 * - `DIVERGED`: the file does not match its checksum. The node replaces it with a copy from another node.
 * - `MALFORMED`: a log entry does not contain a valid batch.
 * - `UNSUPPORTED`: the operating system, CPU or Node.js version is not supported.
 */
export type ReplicaFileErrorCode =
  | 'FOREIGN_WRITE'
  | 'LOCKED'
  | 'WRITE_FAILED'
  | 'DIVERGED'
  | 'MALFORMED'
  | 'UNSUPPORTED';

export const LOCKED = 'another process holds the write lock of the database: stop it, then reopen the database';
export const CHANGED = 'another program wrote to the database: it must be replaced with a copy';

/** A failure of a node's database file. See `ReplicaFileErrorCode` for the codes. */
export class ReplicaFileError extends Error {
  readonly code: ReplicaFileErrorCode;

  constructor(code: ReplicaFileErrorCode, message: string, cause?: unknown) {
    super(message, cause === undefined ? undefined : { cause });
    this.name = 'ReplicaFileError';
    this.code = code;
  }
}

/** True if the error can be repaired by copying another node's file. */
export function isCorruption(error: unknown): error is ReplicaFileError {
  return error instanceof ReplicaFileError && (error.code === 'DIVERGED' || error.code === 'FOREIGN_WRITE');
}
