/** What can go wrong with a node's database file; match on `code`, messages may change. */

/**
 * - `FOREIGN_WRITE`: somebody else wrote into the file. It is no longer what the other nodes have, and is replaced.
 * - `LOCKED`: another process keeps the write lock. Nothing was changed; end that process, then open the file again.
 * - `WRITE_FAILED`: the log could not be written. What it holds is found out when the file is opened again.
 * - `DIVERGED`: the file is not what the other nodes have, and is replaced.
 * - `MALFORMED`: the bytes of an entry are no group.
 * - `UNSUPPORTED`: this machine, Node.js or SQLite can't be used.
 */
export type ReplicaFileErrorCode =
  | 'FOREIGN_WRITE'
  | 'LOCKED'
  | 'WRITE_FAILED'
  | 'DIVERGED'
  | 'MALFORMED'
  | 'UNSUPPORTED';

export const LOCKED = 'another process keeps the write lock of the database: end it, then open the file again';
export const CHANGED = 'another program wrote into the database: it needs a fresh copy';

export class ReplicaFileError extends Error {
  readonly code: ReplicaFileErrorCode;

  constructor(code: ReplicaFileErrorCode, message: string, cause?: unknown) {
    super(message, cause === undefined ? undefined : { cause });
    this.name = 'ReplicaFileError';
    this.code = code;
  }
}

/** Would a copy of another node's file help? */
export function isCorruption(error: unknown): error is ReplicaFileError {
  return error instanceof ReplicaFileError && (error.code === 'DIVERGED' || error.code === 'FOREIGN_WRITE');
}
