/** Translates LMDB and system errors into `StorageError` or `CorruptionError`, and detects a full disk. */
import { ConsensusError, CorruptionError, StorageError } from 'zlayer-consensus';
import { CORRUPTION_HINT, systemFileSystem } from 'zlayer-consensus/toolkit';

/** Describes the LMDB error codes that are reported as corruption. LMDB's own codes are negative, unlike `errno`. */
const LMDB_CORRUPTED = new Map<unknown, string>([
  [-30797, 'a page is missing (MDB_PAGE_NOTFOUND)'],
  [-30796, 'a page is corrupt (MDB_CORRUPTED)'],
  [-30793, 'the file is not an LMDB database (MDB_INVALID)'],
  [-30794, 'the file has an unsupported LMDB format (MDB_VERSION_MISMATCH)'],
]);

/** Explanations for error messages, keyed by `error.code`: a number from LMDB, or a string from Node.js. */
const HINTS = new Map<unknown, string>([
  [1, 'permission denied (EPERM): grant the process write access'],
  [5, 'the disk failed, or a write was incomplete (EIO): replace the disk, or raise the file size limit'],
  [12, 'there is not enough memory or address space (ENOMEM): raise the limits of the process, such as ulimit -v'],
  [13, 'permission denied (EACCES): grant the process write access'],
  [24, 'the process has too many files open (EMFILE): raise its limit'],
  [27, 'the file is too large (EFBIG): raise the file size limit'],
  [28, 'the disk is full (ENOSPC): free up disk space, then try again'],
  [30, 'the file system is read-only (EROFS): mount it read-write'],
  [122, 'the disk quota is exceeded (EDQUOT): raise it, then try again'],
  [-30792, 'the database cannot grow (MDB_MAP_FULL): allow the process more address space'],
  [-30790, 'too many processes read the database (MDB_READERS_FULL): stop the other processes that have it open'],
  ['EPERM', 'permission denied (EPERM): grant the process write access'],
  ['EACCES', 'permission denied (EACCES): grant the process write access'],
  ['ENOSPC', 'the disk is full (ENOSPC): free up disk space, then try again'],
  ['EROFS', 'the file system is read-only (EROFS): mount it read-write'],
  ['EDQUOT', 'the disk quota is exceeded (EDQUOT): raise it, then try again'],
  ['EMFILE', 'the process has too many files open (EMFILE): raise its limit'],
  ['ENOTDIR', 'a component of the path is not a directory (ENOTDIR): correct the directory option'],
]);

/** Wraps an LMDB or system error that occurred during `action` on `path`. A `ConsensusError` is returned unchanged. */
export function lmdbError(action: string, path: string, error: unknown): ConsensusError {
  if (ConsensusError.is(error)) {
    return error;
  }
  const { code } = error as { readonly code?: unknown };
  const corruption = LMDB_CORRUPTED.get(code);
  if (corruption !== undefined) {
    return new CorruptionError(`${path}: ${corruption}; ${CORRUPTION_HINT}`, error);
  }
  const hint = HINTS.get(code);
  return new StorageError(`${path}: cannot ${action}${hint === undefined ? '' : `: ${hint}`}`, error);
}

/** Returns the cause of a failed commit, which the `lmdb` package delivers through a separate promise. */
export async function causeOfFailedCommit(error: unknown): Promise<unknown> {
  const { commitError } = error as { readonly commitError?: Promise<unknown> };
  if (commitError === undefined) {
    return error;
  }
  return await commitError.then(
    () => error,
    (cause: unknown) => cause,
  );
}

/** A disk with less free space than this counts as full. */
const FREE_BYTES_MIN = 1024 * 1024;

const EIO = 5;

/**
 * Checks that the disk of `directory` is not full. Call it before opening an LMDB environment: LMDB needs space for the
 * first pages of its lock file and its database, and cannot report a full disk as an error at that point.
 * @throws an error with code `ENOSPC` if less than `FREE_BYTES_MIN` bytes are free
 */
export async function checkFreeSpace(directory: string): Promise<void> {
  if (await isFull(directory)) {
    throw Object.assign(new Error(`ENOSPC: less than ${FREE_BYTES_MIN} bytes are free`), { code: 'ENOSPC' });
  }
}

/** Corrects the cause of a failed write: LMDB reports a partial write as `EIO`, even when the disk is full. */
export async function causeOfFailedWrite(directory: string, error: unknown): Promise<unknown> {
  const { code } = error as { readonly code?: unknown };
  if (code !== EIO || !(await isFull(directory))) {
    return error;
  }
  return Object.assign(new Error('ENOSPC: the write was incomplete', { cause: error }), { code: 'ENOSPC' });
}

async function isFull(directory: string): Promise<boolean> {
  return (await systemFileSystem.freeBytes(directory)) < FREE_BYTES_MIN;
}
