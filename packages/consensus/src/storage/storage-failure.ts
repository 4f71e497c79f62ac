/** Turns system errors below a store into errors that name the cause and the cure. */
import { ConsensusError, StorageError } from '../base/errors.ts';

/** A backup that is restored beside a cluster that lives makes a second one. */
export const DAMAGE_CURE: string =
  'remove this node from the cluster and add it as new; restore a backup only if the whole cluster is lost; ' +
  'keep these files until the other nodes have a leader, as they may hold the only copy of some writes';

const CURES = new Map<unknown, string>([
  ['EPERM', 'give the process the right to write there (EPERM)'],
  ['EACCES', 'give the process the right to write there (EACCES)'],
  ['EIO', 'the disk failed (EIO): replace it'],
  ['EFBIG', 'the file may not grow any more (EFBIG): raise the limit on the size of files'],
  ['ENOSPC', 'the disk is full (ENOSPC): make room, then try again'],
  ['EROFS', 'the file system is read-only (EROFS): mount it for writing'],
  ['EDQUOT', 'the quota is used up (EDQUOT): raise it, then try again'],
  ['EMFILE', 'the process has too many files open (EMFILE): raise its limit'],
  ['ENFILE', 'the machine has too many files open (ENFILE): raise fs.file-max'],
  ['ENOTDIR', 'there is a file where the directory should be (ENOTDIR)'],
]);

/** Is it about a file or directory that is not there? */
export function isMissing(error: unknown): boolean {
  const { code, cause } = error as { readonly code?: unknown; readonly cause?: unknown };
  return code === 'ENOENT' || (cause !== undefined && cause !== null && isMissing(cause));
}

/** `action` is what failed at `place`. Errors of this library pass through. */
export function storageFailure(action: string, place: string, error: unknown): ConsensusError {
  if (ConsensusError.is(error)) {
    return error;
  }
  const { code, message = String(error) } = error as { readonly code?: unknown; readonly message?: string };
  return new StorageError(`${place}: can't ${action}: ${CURES.get(code) ?? message}`, error);
}
