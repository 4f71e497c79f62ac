/**
 * The directory layout of an on-disk state, and its atomic replacement:
 *
 * ```text
 *   <directory>/lock.<id>     the directory lock
 *   <directory>/state-7/      the current state: the one with the highest number
 *   <directory>/state-7/log   the owner: the name of the log store that the state belongs to
 *   <directory>/building-8/   the next state, still incomplete
 * ```
 *
 * A state is built and synced under a temporary name, then renamed. The highest number is therefore always a complete
 * state: after a crash it is either the old or the new one. Leftovers are removed at the next start.
 */
import { join } from 'node:path';
import type { StoreIdentity, StoreOptions } from 'zlayer-consensus/ports';
import type { LockOptions } from 'zlayer-consensus/storage/files';
import {
  checkStoreOwner,
  type DirectoryLock,
  lockDirectory,
  type Retry,
  retryTransient,
  storeName,
  systemFileSystemWith,
} from 'zlayer-consensus/toolkit';
import { lmdbError } from './lmdb-errors.ts';
import { StateEnvironment } from './state-environment.ts';

const STATE_NAME = /^state-(\d{1,15})$/;
const BUILDING_NAME = /^building-\d+$/;
const OWNER_FILE = 'log';

/** The locked directory of one state machine. */
export class StateDirectory {
  readonly path: string;
  readonly #lock: DirectoryLock;
  /** The name of the log store that new states belong to. */
  readonly #owner: string;
  readonly #retry: Retry;
  #number: number;

  private constructor(
    path: string,
    lock: DirectoryLock,
    state: { readonly number: number; readonly owner: string; readonly retry: Retry },
  ) {
    this.path = path;
    this.#lock = lock;
    this.#number = state.number;
    this.#owner = state.owner;
    this.#retry = state.retry;
  }

  /**
   * Creates the directory if necessary, locks it, and removes what a crash left behind. Without `identity`, the
   * ownership check is skipped.
   * @throws IdentityError if the state belongs to another log
   * @throws StorageError if the directory is in use or cannot be written
   */
  static async open(
    path: string,
    identity?: StoreIdentity,
    options?: LockOptions & StoreOptions,
  ): Promise<StateDirectory> {
    const lock = await lockDirectory(path, options);
    const retry: Retry = (call) => retryTransient(call, options?.storageTimeoutMs);
    const { list, remove, syncDirectory } = systemFileSystemWith(retry);
    try {
      const names = await list(path);
      const numbers = names.map((name) => Number(STATE_NAME.exec(name)?.[1] ?? 0));
      const newest = Math.max(0, ...numbers);
      if (identity !== undefined && newest > 0) {
        checkStoreOwner(await readOwner(join(path, `state-${newest}`), retry), identity, path);
      }
      // A killed process may have renamed the newest state without syncing. Sync before the older states are removed.
      await syncDirectory(path);
      const leftovers = names.filter((name, position) => {
        const isOlderState = STATE_NAME.test(name) && numbers[position] !== newest;
        return isOlderState || BUILDING_NAME.test(name);
      });
      for (const name of leftovers) {
        await remove(join(path, name));
      }
      return new StateDirectory(path, lock, {
        number: newest,
        owner: identity === undefined ? '' : storeName(identity),
        retry,
      });
    } catch (error) {
      await lock.release();
      throw lmdbError('open the state directory', path, error);
    }
  }

  /** True if no state has been created yet. */
  get isEmpty(): boolean {
    return this.#number === 0;
  }

  openState(): Promise<StateEnvironment> {
    return StateEnvironment.open(this.#stateAt(this.#number), this.#retry);
  }

  /**
   * Builds the next state by calling `fill`. If this rejects, the current state is unchanged. The result's `publish`
   * makes the new state current.
   * @param owner Default: the log store that was passed to `open`.
   */
  async build(
    fill: (environment: StateEnvironment) => Promise<void>,
    owner: string = this.#owner,
  ): Promise<BuiltState> {
    const { makeDirectory, remove, rename, syncDirectory } = systemFileSystemWith(this.#retry);
    const number = this.#number + 1;
    const building = join(this.path, `building-${number}`);
    try {
      await remove(building);
      await makeDirectory(building);
      const environment = await StateEnvironment.create(building, this.#retry);
      try {
        await fill(environment);
        await environment.sync();
      } finally {
        await environment.close();
      }
      await writeOwner(building, owner, this.#retry);
      await syncDirectory(building);
    } catch (error) {
      await remove(building);
      throw lmdbError('build a state', building, error);
    }
    return {
      publish: async () => {
        await this.#attempt('install a new state', async () => {
          await rename(building, this.#stateAt(number));
          this.#number = number;
          await syncDirectory(this.path);
        });
      },
      discard: () => remove(building),
    };
  }

  /** Removes a state that has been replaced. */
  async removeState(environment: StateEnvironment): Promise<void> {
    await this.#attempt('remove an old state', () => systemFileSystemWith(this.#retry).remove(environment.path));
  }

  async checkLock(): Promise<void> {
    await this.#lock.check();
  }

  async close(): Promise<void> {
    await this.#lock.release();
  }

  #stateAt(number: number): string {
    return join(this.path, `state-${number}`);
  }

  async #attempt(action: string, run: () => Promise<void>): Promise<void> {
    try {
      await run();
    } catch (error) {
      throw lmdbError(action, this.path, error);
    }
  }
}

/** Returns the name of the log store that a state belongs to, or an empty string if none was recorded. */
export async function readOwner(state: string, retry: Retry = retryTransient): Promise<string> {
  const { openForReading } = systemFileSystemWith(retry);
  const file = await openForReading(join(state, OWNER_FILE)).catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') {
      return null;
    }
    throw error;
  });
  if (file === null) {
    return '';
  }
  try {
    return Buffer.from(await file.read(0, await file.sizeBytes())).toString();
  } finally {
    await file.close();
  }
}

async function writeOwner(state: string, name: string, retry: Retry): Promise<void> {
  const file = await systemFileSystemWith(retry).openForWriting(join(state, OWNER_FILE));
  try {
    await file.write(0, Buffer.from(name));
    await file.sync();
  } finally {
    await file.close();
  }
}

/** A complete, durable state that is not current yet. */
export interface BuiltState {
  publish(): Promise<void>;
  discard(): Promise<void>;
}
