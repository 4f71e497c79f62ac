/** Everything a node keeps on the disk, in one directory. */

import { join, resolve } from 'node:path';
import { StorageError } from '../base/errors.ts';
import { checkOptionNames } from '../base/option-names.ts';
import type { NodeStorage } from '../ports/node-storage.ts';
import { type DirectoryLock, LOCK_OPTIONS, type LockOptions, lockDirectory } from '../system/directory-lock.ts';
import { systemFileSystem } from '../system/system-file-system.ts';
import { MarkedLogStore } from './marked-log-store.ts';
import { readMovedMembers } from './moved-members-file.ts';
import { FileSnapshotStore } from './snapshots/file-snapshot-store.ts';
import { storageFailure } from './storage-failure.ts';
import { isHalfRestored } from './unfinished-restore.ts';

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
    if (isHalfRestored(await systemFileSystem.list(resolve(directory)))) {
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
