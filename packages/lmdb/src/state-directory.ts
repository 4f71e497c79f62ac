/**
 * Where a state is on the disk, and how it is replaced as a whole:
 *
 * ```text
 *   <directory>/lock.<id>     keeps other processes out
 *   <directory>/state-7/      the state: the one with the greatest number
 *   <directory>/state-7/log   names the log store that it is kept for
 *   <directory>/building-8/   the next one, not whole yet
 * ```
 *
 * A state is built and synced under another name, then gets its own by one rename. So the greatest number is always a
 * whole state: after a crash at any instant it is the old one or the new one. What is left over goes at the next start.
 */
import { join } from 'node:path';
import type { LockOptions, StoreIdentity, StoreOptions } from 'zlayer-consensus';
import {
  checkStoreOwner,
  type DirectoryLock,
  lockDirectory,
  type Retry,
  retryTransient,
  storeName,
  systemFileSystemWith,
} from 'zlayer-consensus/internal';
import { lmdbError } from './lmdb-errors.ts';
import { StateEnvironment } from './state-environment.ts';

const STATE_NAME = /^state-(\d{1,15})$/;
const BUILDING_NAME = /^building-\d+$/;
const OWNER_FILE = 'log';

/** The directory of one state machine, locked. */
export class StateDirectory {
  readonly path: string;
  readonly #lock: DirectoryLock;
  /** Names the log store beside it. */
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
   * Makes the directory if need be, locks it and removes what a crash left behind. Without `identity` the state may be
   * anybody's.
   * @throws IdentityError when the state was kept beside another log
   * @throws StorageError when somebody else has it, or it can't be written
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
      // A run that was killed may have named the newest state without syncing that: soon it is the only one.
      await syncDirectory(path);
      const left = names.filter(
        (name, i) => BUILDING_NAME.test(name) || (STATE_NAME.test(name) && numbers[i] !== newest),
      );
      for (const name of left) {
        await remove(join(path, name));
      }
      return new StateDirectory(path, lock, {
        number: newest,
        owner: identity === undefined ? '' : storeName(identity),
        retry,
      });
    } catch (error) {
      await lock.release();
      throw lmdbError('open the directory of the state', path, error);
    }
  }

  /** Has there ever been a state? */
  get isEmpty(): boolean {
    return this.#number === 0;
  }

  openState(): Promise<StateEnvironment> {
    return StateEnvironment.open(this.#stateAt(this.#number), this.#retry);
  }

  /**
   * Builds the next state: `fill` puts everything into it. When this rejects, nothing has changed.
   * `publish` puts it in the path of the present one.
   */
  async build(fill: (environment: StateEnvironment) => Promise<void>): Promise<BuiltState> {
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
      await writeOwner(building, this.#owner, this.#retry);
      await syncDirectory(building);
    } catch (error) {
      await remove(building);
      throw lmdbError('build a state', building, error);
    }
    return {
      publish: async () => {
        await this.#attempt('put a new state in path', async () => {
          await rename(building, this.#stateAt(number));
          this.#number = number;
          await syncDirectory(this.path);
        });
      },
      discard: () => remove(building),
    };
  }

  /** Removes a state that is not the present one any more. */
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

/** Empty when nobody said whose the state is. */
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

/** A whole state that is on the disk, but is not the present one yet. */
export interface BuiltState {
  publish(): Promise<void>;
  discard(): Promise<void>;
}
