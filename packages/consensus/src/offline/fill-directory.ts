/** Fills a data directory from within: it may be a mount point or a link, and has its owner and mode. */
import { rmdir } from 'node:fs/promises';
import { join } from 'node:path';
import { StorageError } from '../base/errors.ts';
import type { FileSystem } from '../ports/file-system.ts';
import { hasUnfinishedRestore, UNFINISHED_RESTORE } from '../storage/data-directory.ts';
import { isMissing, storageFailure } from '../storage/file-io.ts';
import { lockDirectory } from '../system/directory-lock.ts';
import { systemFileSystem } from '../system/system-file-system.ts';

/** `build` makes a data directory at the place it is given. The log is moved last: with it, all is there. */
export async function fillDirectory(
  directory: string,
  build: (aside: string) => Promise<void>,
  fileSystem: FileSystem = systemFileSystem,
): Promise<void> {
  const isNew = !(await checkEmpty(directory));
  const aside = join(directory, UNFINISHED_RESTORE);
  const clear = async (): Promise<void> => {
    if (hasUnfinishedRestore(await fileSystem.list(directory))) {
      await fileSystem.remove(join(directory, 'snapshots'));
      await fileSystem.syncDirectory(directory);
    }
    await fileSystem.remove(aside);
  };
  const lock = await lockDirectory(directory);
  try {
    await checkEmpty(directory);
    try {
      await clear();
      await fileSystem.makeDirectory(aside);
      await build(aside);
      for (const name of ['snapshots', 'log']) {
        await fileSystem.rename(join(aside, name), join(directory, name));
        await fileSystem.syncDirectory(directory);
      }
    } finally {
      await clear().catch(() => undefined);
    }
  } catch (error) {
    // What the caller threw, to end it, stays as it is.
    throw error instanceof Error && 'syscall' in error ? storageFailure('restore the backup', directory, error) : error;
  } finally {
    await lock.release();
    if (isNew) {
      // Only an empty one goes.
      await rmdir(directory).catch(() => undefined);
    }
  }
}

/**
 * Resolves with whether it exists.
 * @throws StorageError when it holds more than a new file system, or than a restore left that was killed
 */
export async function checkEmpty(directory: string): Promise<boolean> {
  let names: readonly string[];
  try {
    names = await systemFileSystem.list(directory);
  } catch (error) {
    if (isMissing(error)) {
      return false;
    }
    throw storageFailure('look into it', directory, error);
  }
  const left = hasUnfinishedRestore(names) ? [UNFINISHED_RESTORE, 'snapshots'] : [];
  if (names.some((name) => name !== 'lost+found' && !name.startsWith('lock.') && !left.includes(name))) {
    throw new StorageError(`${directory} is not empty: name one that is, or one that is not there yet`);
  }
  return true;
}
