/** Where the parts of a node's data are, as `openDurableStorage` lays them out. */

import { join, resolve } from 'node:path';
import { StorageError } from '../base/errors.ts';
import { checkLogMarker } from '../storage/data-directory.ts';
import { storageFailure } from '../storage/file-io.ts';
import { segmentNumbers } from '../storage/wal/log-format.ts';
import { systemFileSystem } from '../system/system-file-system.ts';

export interface StoragePaths {
  readonly directory: string;
  readonly log: string;
  readonly snapshots: string;
  readonly state: string;
}

/** @throws StorageError when that is no data directory; CorruptionError when it has lost its whole log */
export async function findStorage(directory: string): Promise<StoragePaths> {
  const path = resolve(directory);
  const paths = {
    directory: path,
    log: join(path, 'log'),
    snapshots: join(path, 'snapshots'),
    state: join(path, 'state'),
  };
  const [names, logNames] = [await namesIn(path), await namesIn(paths.log)];
  if (names !== null) {
    await checkLogMarker(path);
  }
  if ((logNames ?? []).length > 0) {
    return paths;
  }
  if (names !== null && segmentNumbers(names).length > 0) {
    throw new StorageError(`${path} is a log itself: name the data directory it is in`);
  }
  const what = names === null ? 'does not exist' : 'has no log in it';
  throw new StorageError(`${path} ${what}: name a directory that a node was started with (openDurableStorage)`);
}

/** `null` when there is no such directory. */
async function namesIn(path: string): Promise<readonly string[] | null> {
  try {
    return await systemFileSystem.list(path);
  } catch (error) {
    if (['ENOENT', 'ENOTDIR'].includes(String((error as NodeJS.ErrnoException).code))) {
      return null;
    }
    throw storageFailure('look at it', path, error);
  }
}
