/** Fills an empty data directory so that no node can start on partial contents. Every restore command uses it. */

import { rmdir } from 'node:fs/promises';
import { join } from 'node:path';
import { StorageError } from '../../base/errors.ts';
import type { FileSystem } from '../../base/ports/file-system.ts';
import { isError } from '../../base/realm.ts';
import { type LockOptions, lockDirectory } from '../system/directory-lock.ts';
import { isMissing, storageFailure } from '../system/file-io.ts';
import { systemFileSystem } from '../system/system-file-system.ts';
import { UNFINISHED_RESTORE } from './data-directory.ts';

/**
 * Creates the contents of a data directory in a staging subdirectory, and then moves them into the data directory. The
 * directory itself is not replaced, because it may be a mount point or a link, and has its own owner and mode. No node
 * starts while the staging directory exists, so its removal completes the restore.
 * @param names - The files and directories to move. `build` must create and sync them.
 * @throws StorageError if the directory is not empty, is in use, or cannot be written; the errors of `build`
 */
export async function fillDirectory<Result>(
  directory: string,
  names: readonly string[],
  build: (staging: string) => Promise<Result>,
  { fileSystem = systemFileSystem, ...lockOptions }: LockOptions & { readonly fileSystem?: FileSystem } = {},
): Promise<Result> {
  const isNew = (await namesIn(directory)) === null;
  const staging = join(directory, UNFINISHED_RESTORE);
  const clear = async (): Promise<void> => {
    for (const name of names) {
      await fileSystem.remove(join(directory, name));
    }
    await fileSystem.syncDirectory(directory);
    await fileSystem.remove(staging);
  };
  let result: Result;
  const lock = await lockDirectory(directory, lockOptions);
  try {
    await checkEmpty(directory, names);
    try {
      await clear();
      await fileSystem.makeDirectory(staging);
      result = await build(staging);
      for (const name of names) {
        await fileSystem.rename(join(staging, name), join(directory, name));
        await fileSystem.syncDirectory(directory);
      }
    } catch (error) {
      await clear().catch((cleanupError: unknown) => {
        throw remainsError(directory, error, cleanupError);
      });
      throw error;
    }
    await fileSystem.remove(staging).catch((error: unknown) => {
      throw new StorageError(`${staging} cannot be removed: check the disk, and restore again`, error);
    });
    await fileSystem.syncDirectory(directory);
  } catch (error) {
    // Only file system errors are wrapped. An abort reason must reach the caller unchanged.
    const failure =
      isError(error) && 'syscall' in error ? storageFailure('restore the backup', directory, error) : error;
    try {
      await lock.release();
      if (isNew && (await fileSystem.list(directory)).length === 0) {
        await rmdir(directory);
      }
    } catch (cleanupError) {
      throw remainsError(directory, failure, cleanupError);
    }
    throw failure;
  }
  await lock.release();
  return result;
}

/**
 * Creates the error for a failed restore whose cleanup has failed too. No node starts on the remaining files, and the
 * next restore either removes them or fails.
 */
function remainsError(directory: string, failure: unknown, cleanupError: unknown): StorageError {
  const [first, second] = [failure, cleanupError].map((error) => (isError(error) ? error.message : String(error)));
  const message = `the restore failed (${first}), and its files in ${directory} cannot be removed (${second})`;
  return new StorageError(`${message}: check the disk`, failure);
}

/**
 * Checks that a directory is empty or absent. Ignores `lost+found` and lock files. If an earlier restore was killed,
 * its staging directory and the entries in `names` are ignored too.
 * @throws StorageError if the directory contains anything else
 */
export async function checkEmpty(directory: string, names: readonly string[]): Promise<void> {
  const found = (await namesIn(directory)) ?? [];
  const leftovers = found.includes(UNFINISHED_RESTORE) ? [UNFINISHED_RESTORE, ...names] : [];
  const isIgnored = (name: string): boolean =>
    name === 'lost+found' || name.startsWith('lock.') || leftovers.includes(name);
  if (!found.every(isIgnored)) {
    throw new StorageError(`${directory} is not empty: restore into an empty or new directory`);
  }
}

/** Resolves with `null` if the directory does not exist. */
async function namesIn(directory: string): Promise<readonly string[] | null> {
  try {
    return await systemFileSystem.list(directory);
  } catch (error) {
    if (isMissing(error)) {
      return null;
    }
    throw storageFailure('list the directory', directory, error);
  }
}
