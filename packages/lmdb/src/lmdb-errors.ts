/** What LMDB and the system below it say, as errors that name the cause and the hint. */
import { ConsensusError, CorruptionError, StorageError } from 'zlayer-consensus';
import { CORRUPTION_HINT, systemFileSystem } from 'zlayer-consensus/internal';

/** LMDB's own codes; those of the system are positive. */
const LMDB_CORRUPTED = new Map<unknown, string>([
  [-30797, 'a page is missing (MDB_PAGE_NOTFOUND)'],
  [-30796, 'a page is corrupt (MDB_CORRUPTED)'],
  [-30793, 'the file is no LMDB database (MDB_INVALID)'],
  [-30794, 'the file is of another LMDB format (MDB_VERSION_MISMATCH)'],
]);

/** By the number that LMDB passes on, and by the name that Node.js uses. */
const HINTS = new Map<unknown, string>([
  [1, 'give the process the right to write there (EPERM)'],
  [5, 'the disk failed, or a limit cut a write short (EIO): replace the disk, or raise the limit on the size of files'],
  [12, 'there is not enough memory or address space (ENOMEM)'],
  [13, 'give the process the right to write there (EACCES)'],
  [24, 'the process has too many files open (EMFILE): raise its limit'],
  [27, 'the file may not grow any more (EFBIG): raise the limit on the size of files'],
  [28, 'the disk is full (ENOSPC): make room, then try again'],
  [30, 'the file system is read-only (EROFS): mount it for writing'],
  [122, 'the quota is used up (EDQUOT): raise it, then try again'],
  [-30792, 'the database can not grow any more (MDB_MAP_FULL): allow the process more address space'],
  [-30790, 'too many processes read the database (MDB_READERS_FULL)'],
  ['EPERM', 'give the process the right to write there (EPERM)'],
  ['EACCES', 'give the process the right to write there (EACCES)'],
  ['ENOSPC', 'the disk is full (ENOSPC): make room, then try again'],
  ['EROFS', 'the file system is read-only (EROFS): mount it for writing'],
  ['EDQUOT', 'the quota is used up (EDQUOT): raise it, then try again'],
  ['EMFILE', 'the process has too many files open (EMFILE): raise its limit'],
  ['ENOTDIR', 'there is a file where the directory should be (ENOTDIR)'],
]);

/** An error of LMDB or of the system, at `path`, while the store was about to do `action`. */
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
  return new StorageError(`${path}: can't ${action}${hint === undefined ? '' : `: ${hint}`}`, error);
}

/** A commit that failed tells why in a promise of its own. */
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

/** Less than this is a full disk. */
const FREE_BYTES_MIN = 1024 * 1024;

const EIO = 5;

/**
 * To be called before LMDB opens anything: a process dies by a signal when there is no room for the first pages of the
 * lock file, which is mapped with holes (SIGBUS), or of the database, whose clean-up then goes wrong (SIGSEGV).
 * @throws an error with code `ENOSPC`
 */
export async function checkFreeSpace(directory: string): Promise<void> {
  if (await isFull(directory)) {
    throw Object.assign(new Error(`ENOSPC: less than ${FREE_BYTES_MIN} bytes are free`), { code: 'ENOSPC' });
  }
}

/** What really went wrong with a write: LMDB says that the disk failed (EIO) when it took only a part of the bytes. */
export async function causeOfFailedWrite(directory: string, error: unknown): Promise<unknown> {
  const { code } = error as { readonly code?: unknown };
  if (code !== EIO || !(await isFull(directory))) {
    return error;
  }
  return Object.assign(new Error('ENOSPC: a part of the bytes was written', { cause: error }), { code: 'ENOSPC' });
}

async function isFull(directory: string): Promise<boolean> {
  return (await systemFileSystem.freeBytes(directory)) < FREE_BYTES_MIN;
}
