/** A file system whose failures say what could not be done to which file. */
import type { FileSystem, OpenFile } from '../ports/file-system.ts';
import { storageFailure } from './storage-failure.ts';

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
