/** Creates the data directory of a new cluster's first node from a backup. */

import { rmdir } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { IdentityError, StorageError } from '../base/errors.ts';
import { isError } from '../base/realm.ts';
import { BOOLEAN, COUNT, checkOptions, type OptionRules, required, STRING } from '../base/validation.ts';
import { blankEntry, type Entry } from '../core/entry.ts';
import type { HardState } from '../core/hard-state.ts';
import type { LogId, LogIndex, NodeId } from '../core/ids.ts';
import type { Membership } from '../core/membership/membership.ts';
import type { FileSystem } from '../ports/file-system.ts';
import type { LogStore, StoreIdentity } from '../ports/log-store.ts';
import type { SnapshotStore } from '../ports/snapshot-store.ts';
import { hasUnfinishedRestore, openDurableStorage, UNFINISHED_RESTORE } from '../storage/data-directory.ts';
import { lockDirectory } from '../system/directory-lock.ts';
import { isMissing, storageFailure } from '../system/file-io.ts';
import { systemFileSystem } from '../system/system-file-system.ts';
import { systemRandom } from '../system/system-ports.ts';
import type { BackupHeader } from './backup-format.ts';
import { type BackupPart, BackupReader } from './backup-reader.ts';
import { entryPart } from './entry-part.ts';
import {
  type BumpOptions,
  checkNode,
  clampTerm,
  newClusterId,
  type RecoveredEnd,
  recoveredEnd,
  recoveryEntries,
  singleVoterMembership,
} from './new-cluster.ts';
import { OFFLINE_OPTIONS, type OfflineOptions, ProgressTracker } from './progress.ts';

/** The options of `restoreBackup`. */
export interface RestoreOptions extends OfflineOptions, BumpOptions {
  /** The backup file. */
  readonly file: string;
  /** The data directory to create. It must be empty or must not exist. */
  readonly directory: string;
  /** The ID of the new cluster's only voter. */
  readonly nodeId: NodeId;
  /** The `host:port` at which other nodes will reach it. */
  readonly address: string;
  /** The `clusterName` in the node's configuration. Default: the backup's. */
  readonly clusterName?: string | undefined;
  /** The last entry to restore, for example the one before a harmful request. Default: all entries. */
  readonly toIndex?: LogIndex | undefined;
  /** Checks the backup and returns the report without writing anything. Default: `false`. */
  readonly dryRun?: boolean | undefined;
}

const RESTORE_OPTIONS: OptionRules<RestoreOptions> = {
  ...OFFLINE_OPTIONS,
  file: required(STRING),
  directory: required(STRING),
  nodeId: true,
  address: required(STRING),
  clusterName: STRING,
  toIndex: COUNT,
  bumpIndex: COUNT,
  dryRun: BOOLEAN,
};

/** The result of `restoreBackup`. */
export interface RestoreReport {
  readonly file: string;
  readonly directory: string;
  readonly backup: BackupHeader;
  /** The identity of the new store, with a new cluster ID and a new instance ID. */
  readonly identity: StoreIdentity;
  readonly address: string;
  readonly hardState: HardState;
  /** The last entry that the restore appended. */
  readonly lastLogId: LogId;
  /** The index after which the log continues once the node has started; 0 if it continues after `lastLogId`. */
  readonly bumpIndex: LogIndex;
  /** The membership entries of the old cluster, which were replaced by blank entries. */
  readonly blankedIndexes: readonly LogIndex[];
}

/**
 * Creates a data directory with the backup's snapshot and entries, at their original indexes. The old cluster's
 * membership entries become blank, and a new one makes the node the only voter. The cluster ID is new, so this node and
 * the members of the old cluster reject each other; further nodes join with empty directories. At its first start the
 * node moves its log to `bumpIndex`, so that no log index or fencing token of the old cluster is used again.
 *
 * A node does not start on the directory until the restore is complete and synced.
 * @throws CorruptionError if the backup is corrupt
 * @throws RangeError if `toIndex` is outside the range of the backup, or `bumpIndex` is out of range
 * @throws StorageError if a file cannot be read or written, or the directory is not empty
 */
export async function restoreBackup(options: RestoreOptions): Promise<RestoreReport> {
  checkOptions('restoreBackup', options, RESTORE_OPTIONS);
  const { nodeId, address } = options;
  checkNode(nodeId, address);
  const directory = resolve(options.directory);
  await checkEmpty(directory);
  const reader = await BackupReader.open(systemFileSystem, resolve(options.file));
  try {
    const clusterName = options.clusterName ?? reader.header.source.clusterName;
    if (clusterName === '') {
      throw new IdentityError('the cluster name must not be empty');
    }
    const instanceId = systemRandom.uniqueId();
    const identity = { nodeId, instanceId, clusterId: newClusterId(instanceId, reader.header.source), clusterName };
    const lastIndex = lastIndexOf(reader.header, options.toIndex);
    const { lastLogId, hardState } = reader.header;
    const end = recoveredEnd({ ...clampTerm(lastLogId), index: lastIndex }, hardState.term, options);
    const restore = new Restore(reader, { identity, address, lastIndex, end, progress: new ProgressTracker(options) });
    if (options.dryRun === true) {
      await restore.into(null);
    } else {
      await fillDirectory(directory, (staging) => restore.intoDirectory(staging));
    }
    return { file: resolve(options.file), directory, ...restore.report };
  } finally {
    await reader.close();
  }
}

/** @throws RangeError if the backup cannot be restored to `toIndex` */
function lastIndexOf({ snapshot, lastLogId }: BackupHeader, toIndex: LogIndex = lastLogId.index): LogIndex {
  const firstIndex = snapshot?.meta.lastLogId.index ?? 1;
  if (toIndex >= firstIndex && toIndex <= lastLogId.index) {
    return toIndex;
  }
  const remedy = 'use another backup, or create one with backup --to-index while the log still has that entry';
  throw new RangeError(
    `this backup can be restored to any entry from ${firstIndex} to ${lastLogId.index}, not to ${toIndex}: ${remedy}`,
  );
}

interface RestoreTarget {
  readonly identity: StoreIdentity;
  readonly address: string;
  readonly lastIndex: LogIndex;
  readonly end: RecoveredEnd;
  readonly progress: ProgressTracker;
}

interface Stores {
  readonly logStore: LogStore;
  readonly snapshotStore: SnapshotStore;
}

class Restore {
  readonly #reader: BackupReader;
  readonly #target: RestoreTarget;
  readonly #blanked: LogIndex[] = [];
  #lastTimeMs: number;

  constructor(reader: BackupReader, target: RestoreTarget) {
    const { snapshot } = reader.header;
    this.#reader = reader;
    this.#target = target;
    this.#lastTimeMs = snapshot?.meta.lastTimeMs ?? 0;
  }

  get report(): Omit<RestoreReport, 'file' | 'directory'> {
    const { identity, address } = this.#target;
    return {
      backup: this.#reader.header,
      identity,
      address,
      hardState: this.#hardState,
      ...this.#target.end,
      blankedIndexes: this.#blanked,
    };
  }

  async intoDirectory(directory: string): Promise<void> {
    const storage = await openDurableStorage({ directory });
    try {
      await this.into(storage);
    } finally {
      await storage.close();
    }
  }

  /** With `null`, for a dry run, the backup is only read and checked. */
  async into(stores: Stores | null): Promise<void> {
    const parts = this.#reader.parts(this.#target.progress);
    if (stores !== null) {
      await this.#begin(stores);
    }
    const coveredIndex = this.#reader.header.snapshot?.meta.lastLogId.index ?? 0;
    let part = await parts.next();
    while (part.done !== true && part.value.type === 'entries') {
      const wanted = part.value.entries.flatMap((entry) =>
        entryPart(entry, coveredIndex + 1, this.#target.lastIndex + 1),
      );
      const entries = wanted.map((entry) => this.#convert(entry));
      if (entries.length > 0) {
        await stores?.logStore.append(entries);
      }
      part = await parts.next();
    }
    await this.#restoreSnapshot(stores, chunksFrom(part, parts));
    if (stores === null) {
      return;
    }
    await stores.logStore.append(recoveryEntries(this.#target.end, this.#membership(), this.#lastTimeMs));
    await stores.logStore.saveCommitted(this.#target.end.lastLogId);
    await stores.logStore.close();
    await stores.snapshotStore.close();
  }

  get #hardState(): HardState {
    return {
      term: this.#target.end.lastLogId.term,
      votedFor: this.#target.identity.nodeId,
      promiseMs: 0,
      lostUpTo: null,
    };
  }

  async #begin({ logStore, snapshotStore }: Stores): Promise<void> {
    const { identity } = this.#target;
    const { nodeId, clusterName, instanceId } = identity;
    await logStore.open({ nodeId, clusterName, newInstanceId: instanceId });
    await logStore.saveIdentity(identity);
    await logStore.saveHardState(this.#hardState);
    await snapshotStore.open(identity);
    const { snapshot } = this.#reader.header;
    if (snapshot !== null) {
      await logStore.purge(clampTerm(snapshot.meta.lastLogId));
    }
  }

  /** The snapshot gets the new membership: joining nodes receive it first, and must not contact the old members. */
  async #restoreSnapshot(stores: Stores | null, chunks: AsyncGenerator<Uint8Array, void>): Promise<void> {
    const { snapshot } = this.#reader.header;
    if (snapshot === null || stores === null) {
      while ((await chunks.next()).done !== true) {}
      return;
    }
    const { lastTimeMs, membership } = snapshot.meta;
    const lastLogId = clampTerm(snapshot.meta.lastLogId);
    const id = `${lastLogId.term}-${lastLogId.index}-${systemRandom.uniqueId()}`;
    const stored = { logId: clampTerm(membership.logId), membership: this.#membership() };
    const meta = { id, lastLogId, lastTimeMs, membership: stored };
    const writer = await stores.snapshotStore.create(meta, snapshot.codecId);
    for await (const chunk of chunks) {
      await writer.write(chunk);
    }
    await writer.publish();
    await writer.close({ keep: false });
  }

  /** Converts an entry of the old cluster for the new one. */
  #convert(entry: Entry): Entry {
    this.#lastTimeMs = Math.max(this.#lastTimeMs, entry.timeMs);
    const logId = clampTerm(entry.logId);
    if (entry.kind !== 'membership') {
      return { ...entry, logId };
    }
    this.#blanked.push(logId.index);
    return blankEntry(logId, entry.timeMs);
  }

  #membership(): Membership {
    const { identity, address } = this.#target;
    return singleVoterMembership(identity.nodeId, { addr: address, instanceId: identity.instanceId, metadata: null });
  }
}

/** Yields the snapshot chunks among `first` and the remaining parts. */
async function* chunksFrom(
  first: IteratorResult<BackupPart, void>,
  parts: AsyncGenerator<BackupPart, void>,
): AsyncGenerator<Uint8Array, void> {
  for (let part = first; part.done !== true; part = await parts.next()) {
    if (part.value.type === 'chunk') {
      yield part.value.bytes;
    }
  }
}

/**
 * Creates the contents of a data directory in a staging subdirectory, and then moves them up. The directory itself is
 * not replaced, because it may be a mount point or a link, and has its own owner and mode. The log is moved last, so
 * the restore is complete exactly if the log exists.
 */
export async function fillDirectory(
  directory: string,
  build: (staging: string) => Promise<void>,
  fileSystem: FileSystem = systemFileSystem,
): Promise<void> {
  const isNew = !(await checkEmpty(directory));
  const staging = join(directory, UNFINISHED_RESTORE);
  const clear = async (): Promise<void> => {
    if (hasUnfinishedRestore(await fileSystem.list(directory))) {
      await fileSystem.remove(join(directory, 'snapshots'));
      await fileSystem.syncDirectory(directory);
    }
    await fileSystem.remove(staging);
  };
  const lock = await lockDirectory(directory);
  try {
    await checkEmpty(directory);
    try {
      await clear();
      await fileSystem.makeDirectory(staging);
      await build(staging);
      for (const name of ['snapshots', 'log']) {
        await fileSystem.rename(join(staging, name), join(directory, name));
        await fileSystem.syncDirectory(directory);
      }
    } catch (error) {
      // The caller needs the first error. No node starts on the remains, and the next restore removes them or fails.
      await clear().catch(() => undefined);
      throw error;
    }
    await fileSystem.remove(staging).catch((error: unknown) => {
      throw new StorageError(`the restore is complete, but ${staging} cannot be removed: check the disk`, error);
    });
  } catch (error) {
    // Only file system errors are wrapped. An abort reason must reach the caller unchanged.
    throw isError(error) && 'syscall' in error ? storageFailure('restore the backup', directory, error) : error;
  } finally {
    await lock.release();
    if (isNew) {
      // `rmdir` succeeds only if the directory is empty, that is, if the restore failed.
      await rmdir(directory).catch(() => undefined);
    }
  }
}

/**
 * Resolves with true if the directory exists. `lost+found`, lock files and the remains of a killed restore are ignored.
 * @throws StorageError if it contains anything else
 */
async function checkEmpty(directory: string): Promise<boolean> {
  let names: readonly string[];
  try {
    names = await systemFileSystem.list(directory);
  } catch (error) {
    if (isMissing(error)) {
      return false;
    }
    throw storageFailure('list the directory', directory, error);
  }
  const leftovers = hasUnfinishedRestore(names) ? [UNFINISHED_RESTORE, 'snapshots'] : [];
  if (names.some((name) => name !== 'lost+found' && !name.startsWith('lock.') && !leftovers.includes(name))) {
    throw new StorageError(`${directory} is not empty: restore into an empty or new directory`);
  }
  return true;
}
