/** Everything a node keeps on the disk, in one directory. */
import { readFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { CorruptionError, StorageError } from '../base/errors.ts';
import { checkOptionNames } from '../base/option-names.ts';
import { isNodeId, type NodeId } from '../core/ids.ts';
import type { LogStoreOpenOptions, LogStoreState } from '../ports/log-store.ts';
import type { NodeStorage } from '../ports/node-storage.ts';
import { type DirectoryLock, LOCK_OPTIONS, type LockOptions, lockDirectory } from '../system/directory-lock.ts';
import { retryTransient, systemFileSystem } from '../system/system-file-system.ts';
import { CORRUPTION_HINT, isMissing, storageFailure } from './file-io.ts';
import { FileSnapshotStore } from './snapshots/file-snapshot-store.ts';
import { storeName } from './store-identity.ts';
import { FileLogStore } from './wal/file-log-store.ts';
import { segmentNumbers } from './wal/log-format.ts';

/** Where the data is, and how much of the past is kept. */
export interface DurableStorageOptions extends LockOptions {
  /** A directory on a local disk, for this node only; created if missing. */
  readonly directory: string;
  /** Snapshots kept besides the newest one, to fall back on when that is damaged. Default 1. */
  readonly olderSnapshots?: number;
  /** Aborts the wait for the lock; the call rejects with the signal's reason. */
  readonly signal?: AbortSignal | undefined;
}

/** The storage of one node. Pass it to the node whole; the node closes it. */
export interface DurableStorage extends NodeStorage, AsyncDisposable {
  readonly directory: string;
  /** The directory for an on-disk state (`LmdbStateMachine`). */
  readonly stateDirectory: string;
  /** Only needed when no node took the stores over. Safe to call twice. */
  close(): Promise<void>;
}

/**
 * Opens, or creates, the storage of one node, and keeps every other process out of it until it is closed.
 *
 * ```text
 *   directory/lock.<id>     a socket, while it is open
 *   directory/log/          log, hard state, identity, in files that are only added to
 *   directory/snapshots/    snapshots, one file each
 *   directory/state/        the state, if it is kept on the disk
 *   directory/begun.json    tells a log that is lost from one that is new
 *   directory/moved.json    where members are that moved, if an operator said so
 * ```
 *
 * ```ts
 * const storage = await openDurableStorage({ directory: '/var/lib/app' });
 * const node = await new ConsensusNodeBuilder<Request, Response>(1, '10.0.0.1:9000')
 *   .buildWith(storage, stateMachine, new HttpNetwork());
 * ```
 *
 * Ownership is checked when a node is built with it: another node's or cluster's data is refused.
 * @throws StorageError when the directory can't be written or locked, is in use, or is on a network file system
 */
export async function openDurableStorage(options: DurableStorageOptions): Promise<DurableStorage> {
  const names = { ...LOCK_OPTIONS, directory: 'text', olderSnapshots: 'count?', signal: 'signal?' };
  checkOptionNames('openDurableStorage', options, names);
  const { directory, olderSnapshots = 1 } = options;
  const lock = await lockDirectory(directory, options);
  let knownAddresses: readonly string[];
  try {
    if (hasUnfinishedRestore(await systemFileSystem.list(resolve(directory)))) {
      throw new StorageError(`a restore into ${directory} did not finish: restore again, or empty the directory`);
    }
    knownAddresses = [...(await readMovedMembers(directory)).values()];
  } catch (error) {
    await lock.release();
    throw storageFailure('open the storage', directory, error);
  }
  const snapshotStore = new FileSnapshotStore({ directory: join(directory, 'snapshots'), keepOlder: olderSnapshots });
  // Closing the log releases the lock, so the snapshot store must close first.
  const shared: DirectoryLock = {
    ...lock,
    release: async () => {
      await snapshotStore.close();
      await lock.release();
    },
  };
  const logStore = new MarkedLogStore(directory, shared);
  const close = (): Promise<void> => logStore.close();
  return {
    directory,
    logStore,
    snapshotStore,
    knownAddresses,
    stateDirectory: join(directory, 'state'),
    close,
    [Symbol.asyncDispose]: close,
  };
}

/**
 * The log of a data directory, with a mark beside it that it was begun. Without that a log of which all files were
 * removed, by a job that cleans up `*.log` for instance, would pass for a new one.
 */
const LOG_MARKER_FILE = 'begun.json';

class MarkedLogStore extends FileLogStore {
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
    const isMarked = await checkLogMarker(directory).catch(fail);
    const state = await super.open(options);
    if (!isMarked) {
      await writeJsonFile(directory, LOG_MARKER_FILE, { log: storeName(state.identity) }).catch(fail);
    }
    return state;
  }
}

/**
 * Resolves with whether a log was begun in the data directory.
 * @throws CorruptionError when it was, and is gone
 */
export async function checkLogMarker(directory: string): Promise<boolean> {
  const log = join(directory, 'log');
  const isMarked = (await namesIn(directory)).includes(LOG_MARKER_FILE);
  if (isMarked && segmentNumbers(await namesIn(log)).length === 0) {
    const problem = `all files in ${log} are missing, though ${LOG_MARKER_FILE} says that there were some`;
    throw new CorruptionError(`${problem}: put them back, or empty ${directory}, ${CORRUPTION_HINT}`);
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

/**
 * The addresses of moved members, set by an operator: `{ "2": "10.0.0.22:9000" }`. They are kept outside the log, since
 * one node can't change a committed entry. A node must prove its membership, so a wrong address is harmless.
 */
const MOVED_MEMBERS_FILE = 'moved.json';

/** @throws CorruptionError when the file is of another form */
export async function readMovedMembers(directory: string): Promise<ReadonlyMap<NodeId, string>> {
  const content = await readJsonFile(directory, MOVED_MEMBERS_FILE);
  const moved = Object.entries(content ?? {}).map(([id, address]) => [Number(id), address] as const);
  const isValid = moved.every(
    (member): member is [NodeId, string] => isNodeId(member[0]) && typeof member[1] === 'string',
  );
  if (content === undefined || !isValid) {
    throw new CorruptionError(
      `${join(directory, MOVED_MEMBERS_FILE)} must hold the addresses of members by id: correct it, or remove it`,
    );
  }
  return new Map(moved);
}

export async function writeMovedMembers(directory: string, moved: ReadonlyMap<NodeId, string>): Promise<void> {
  await writeJsonFile(directory, MOVED_MEMBERS_FILE, Object.fromEntries(moved));
}

/** Where in a data directory a restore builds. */
export const UNFINISHED_RESTORE = 'unfinished-restore';

/** By the names in a data directory. */
export function hasUnfinishedRestore(names: readonly string[]): boolean {
  return names.includes(UNFINISHED_RESTORE) && !names.includes('log');
}

/** `null` when the file is missing, `undefined` when it is not JSON. */
export async function readJsonFile(directory: string, name: string): Promise<unknown> {
  try {
    return JSON.parse(await retryTransient(() => readFile(join(directory, name), 'utf8')));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') {
      return null;
    }
    if (error instanceof SyntaxError) {
      return undefined;
    }
    throw error;
  }
}

/** Replaces the file atomically and durably. */
export async function writeJsonFile(directory: string, name: string, content: unknown): Promise<void> {
  const path = join(directory, name);
  const unfinished = `${path}.new`;
  await systemFileSystem.remove(unfinished);
  const file = await systemFileSystem.openForWriting(unfinished);
  try {
    await file.write(0, Buffer.from(`${JSON.stringify(content)}\n`));
    await file.sync();
  } finally {
    await file.close();
  }
  await systemFileSystem.rename(unfinished, path);
  await systemFileSystem.syncDirectory(directory);
}
