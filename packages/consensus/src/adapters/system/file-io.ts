/** File access for the stores. System errors become `StorageError`s that name the path, the cause and a remedy. */
import { ConsensusError, StorageError } from '../../base/errors.ts';
import type { FileSystem, OpenFile } from '../../base/ports/file-system.ts';

const HINTS = new Map<unknown, string>([
  ['EPERM', 'permission denied (EPERM): grant the process write access'],
  ['EACCES', 'permission denied (EACCES): grant the process write access'],
  ['EIO', 'the disk failed (EIO): replace it'],
  ['EFBIG', 'the file is too large (EFBIG): raise the file size limit'],
  ['ENOSPC', 'the disk is full (ENOSPC): free up disk space, then try again'],
  ['EROFS', 'the file system is read-only (EROFS): mount it read-write'],
  ['EDQUOT', 'the disk quota is exceeded (EDQUOT): raise it, then try again'],
  ['EMFILE', 'the process has too many files open (EMFILE): raise its limit'],
  ['ENFILE', 'the system has too many files open (ENFILE): raise fs.file-max'],
  ['ENOTDIR', 'a component of the path is not a directory (ENOTDIR)'],
]);

/** True if the error or one of its causes is `ENOENT`. */
export function isMissing(error: unknown): boolean {
  const { code, cause } = error as { readonly code?: unknown; readonly cause?: unknown };
  if (code === 'ENOENT') {
    return true;
  }
  const hasCause = cause !== undefined && cause !== null;
  return hasCause && isMissing(cause);
}

/** Wraps an error that occurred during `action` on `path`. A `ConsensusError` is returned unchanged. */
export function storageFailure(action: string, path: string, error: unknown): ConsensusError {
  if (ConsensusError.is(error)) {
    return error;
  }
  const { code, message = String(error) } = error as { readonly code?: unknown; readonly message?: string };
  return new StorageError(`${path}: cannot ${action}: ${HINTS.get(code) ?? message}`, error);
}

/** Wraps a file system so that every failure is a `StorageError`, with the system error as its cause. */
export function checkedFileSystem(inner: FileSystem): FileSystem {
  return {
    makeDirectory: (path) => attempt('create the directory', path, () => inner.makeDirectory(path)),
    list: (path) => attempt('list it', path, () => inner.list(path)),
    exists: (path) => attempt('check it', path, () => inner.exists(path)),
    openForReading: async (path) => checked(path, await attempt('open it', path, () => inner.openForReading(path))),
    openForWriting: async (path) => checked(path, await attempt('open it', path, () => inner.openForWriting(path))),
    openForDurableWriting: async (path) =>
      checked(path, await attempt('open it', path, () => inner.openForDurableWriting(path))),
    rename: (from, to) => attempt('rename it', from, () => inner.rename(from, to)),
    remove: (path) => attempt('remove it', path, () => inner.remove(path)),
    freeBytes: (path) => attempt('get the free space', path, () => inner.freeBytes(path)),
    syncDirectory: (path) => attempt('sync the directory', path, () => inner.syncDirectory(path)),
  };
}

function checked(path: string, inner: OpenFile): OpenFile {
  return {
    sizeBytes: () => attempt('get its size', path, () => inner.sizeBytes()),
    read: (position, length) => attempt('read it', path, () => inner.read(position, length)),
    write: (position, bytes) => attempt('write it', path, () => inner.write(position, bytes)),
    truncate: (sizeBytes) => attempt('truncate it', path, () => inner.truncate(sizeBytes)),
    sync: () => attempt('sync it', path, () => inner.sync()),
    isAt: (other) => attempt('check it', path, async () => (await inner.isAt?.(other)) ?? true),
    close: () => attempt('close it', path, () => inner.close()),
  };
}

async function attempt<T>(action: string, path: string, call: () => Promise<T>): Promise<T> {
  try {
    return await call();
  } catch (error) {
    throw storageFailure(action, path, error);
  }
}

/** The prefix of the names of the sockets that lock a directory. */
export const LOCK_PREFIX = 'lock.';

/** The total size of the files in a directory. Its lock, and files that are removed during the scan, are ignored. */
export async function directoryBytes(fileSystem: FileSystem, directory: string): Promise<number> {
  let bytes = 0;
  const names = await fileSystem.list(directory);
  for (const name of names.filter((each) => !each.startsWith(LOCK_PREFIX))) {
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
