/** Turns system errors below a store into errors that name the cause and the cure. */
import { ConsensusError, StorageError } from '../base/errors.ts';
import type { FileSystem, OpenFile } from '../ports/file-system.ts';

/** A backup that is restored beside a cluster that lives makes a second one. */
export const CORRUPTION_HINT: string =
  'remove this node from the cluster and add it as new; restore a backup only if the whole cluster is lost; ' +
  'keep these files until the other nodes have a leader, as they may hold the only copy of some writes';

const HINTS = new Map<unknown, string>([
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
  return new StorageError(`${place}: can't ${action}: ${HINTS.get(code) ?? message}`, error);
}

/** Wraps every failure in a StorageError, with the platform's error as its cause. */
export function checkedFileSystem(inner: FileSystem): FileSystem {
  return {
    makeDirectory: (path) => attempt('make the directory', path, () => inner.makeDirectory(path)),
    list: (path) => attempt('list it', path, () => inner.list(path)),
    exists: (path) => attempt('check it', path, async () => (await inner.exists?.(path)) ?? true),
    openForReading: async (path) => checked(path, await attempt('open it', path, () => inner.openForReading(path))),
    openForWriting: async (path) => checked(path, await attempt('open it', path, () => inner.openForWriting(path))),
    openForDurableWriting: async (path) =>
      checked(path, await attempt('open it', path, () => inner.openForDurableWriting(path))),
    rename: (from, to) => attempt('rename it', from, () => inner.rename(from, to)),
    remove: (path) => attempt('remove it', path, () => inner.remove(path)),
    freeBytes: (path) => attempt('look for room', path, () => inner.freeBytes(path)),
    syncDirectory: (path) => attempt('sync the directory', path, () => inner.syncDirectory(path)),
  };
}

function checked(path: string, inner: OpenFile): OpenFile {
  return {
    sizeBytes: () => attempt('look at it', path, () => inner.sizeBytes()),
    read: (position, length) => attempt('read it', path, () => inner.read(position, length)),
    write: (position, bytes) => attempt('write it', path, () => inner.write(position, bytes)),
    truncate: (sizeBytes) => attempt('truncate it', path, () => inner.truncate(sizeBytes)),
    sync: () => attempt('sync it', path, () => inner.sync()),
    isAt: (other) => attempt('check it', path, async () => (await inner.isAt?.(other)) ?? true),
    close: () => attempt('close it', path, () => inner.close()),
  };
}

async function attempt<T>(what: string, path: string, call: () => Promise<T>): Promise<T> {
  try {
    return await call();
  } catch (error) {
    throw storageFailure(what, path, error);
  }
}

/** The total size of a directory's files, ignoring any that vanish meanwhile. */
export async function directoryBytes(fileSystem: FileSystem, directory: string): Promise<number> {
  let bytes = 0;
  for (const name of await fileSystem.list(directory)) {
    try {
      const file = await fileSystem.openForReading(`${directory}/${name}`);
      bytes += await file.sizeBytes().finally(() => file.close());
    } catch (error) {
      if (!isMissing(error)) {
        throw error;
      }
    }
  }
  return bytes;
}
