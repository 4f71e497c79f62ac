/**
 * The log of a data directory, with a mark beside it that it was begun. Without that a log of which all files were
 * removed, by a job that cleans up `*.log` for instance, would pass for a new one.
 */
import { join } from 'node:path';
import { CorruptionError } from '../base/errors.ts';
import type { LogStoreOpenOptions, LogStoreState } from '../ports/log-store.ts';
import type { DirectoryLock } from '../system/directory-lock.ts';
import { systemFileSystem } from '../system/system-file-system.ts';
import { writeJsonFile } from './json-file.ts';
import { DAMAGE_CURE, isMissing, storageFailure } from './storage-failure.ts';
import { storeName } from './store-identity.ts';
import { FileLogStore } from './wal/file-log-store.ts';
import { segmentNumbers } from './wal/segment-names.ts';

const MARK = 'begun.json';

export class MarkedLogStore extends FileLogStore {
  readonly #directory: string;

  /** `directory`: the data directory. */
  constructor(directory: string, lock: DirectoryLock) {
    super({ directory: join(directory, 'log'), lock });
    this.#directory = directory;
  }

  override async open(options: LogStoreOpenOptions): Promise<LogStoreState> {
    const directory = this.#directory;
    const fail = async (error: unknown): Promise<never> => {
      await this.close();
      throw storageFailure('open the storage', directory, error);
    };
    const isMarked = await checkMark(directory).catch(fail);
    const state = await super.open(options);
    if (!isMarked) {
      await writeJsonFile(directory, MARK, { log: storeName(state.identity) }).catch(fail);
    }
    return state;
  }
}

/**
 * Resolves with whether a log was begun in the data directory.
 * @throws CorruptionError when it was, and is gone
 */
export async function checkMark(directory: string): Promise<boolean> {
  const log = join(directory, 'log');
  const isMarked = (await namesIn(directory)).includes(MARK);
  if (isMarked && segmentNumbers(await namesIn(log)).length === 0) {
    const problem = `all files in ${log} are missing, though ${MARK} says that there were some`;
    throw new CorruptionError(`${problem}: put them back, or empty ${directory}, ${DAMAGE_CURE}`);
  }
  return isMarked;
}

async function namesIn(directory: string): Promise<readonly string[]> {
  try {
    return await systemFileSystem.list(directory);
  } catch (error) {
    if (isMissing(error)) {
      return [];
    }
    throw error;
  }
}
