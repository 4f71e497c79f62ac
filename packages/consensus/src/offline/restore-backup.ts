/** Makes the data directory of a new cluster's first node out of a backup. */

import { resolve } from 'node:path';
import { IdentityError } from '../base/errors.ts';
import { checkOptionNames, type OptionNames } from '../base/option-names.ts';
import { blankEntry, type Entry } from '../core/entry.ts';
import type { HardState } from '../core/hard-state.ts';
import type { LogId, LogIndex, NodeId } from '../core/ids.ts';
import type { LogStore, StoreIdentity } from '../ports/log-store.ts';
import type { SnapshotStore } from '../ports/snapshot-store.ts';
import { openDurableStorage } from '../storage/data-directory.ts';
import { systemFileSystem } from '../system/system-file-system.ts';
import { systemRandom } from '../system/system-ports.ts';
import type { BackupHeader } from './backup-format.ts';
import { type BackupPart, BackupReader } from './backup-reader.ts';
import { checkEmpty, fillDirectory } from './fill-directory.ts';
import {
  type BumpOptions,
  checkNode,
  membershipOf,
  newClusterId,
  ownLogId,
  type RecoveredEnd,
  recoveredEnd,
  recoveryEntries,
} from './new-owner.ts';
import { type OfflineOptions, WORK_OPTIONS, Work } from './work.ts';

/** What to restore, and whose data it becomes. */
export interface RestoreOptions extends OfflineOptions, BumpOptions {
  /** The backup. */
  readonly file: string;
  /** Where the data goes: not there yet, or empty. */
  readonly directory: string;
  /** Of the only voter of the new cluster. */
  readonly nodeId: NodeId;
  /** `host:port` under which others reach it. */
  readonly address: string;
  /** As in the node's configuration. Default: that of the backup. */
  readonly clusterName?: string | undefined;
  /** The last entry that is wanted: what came after it, as a request that deleted too much, is left out. Default: all. */
  readonly toIndex?: LogIndex | undefined;
  /** Read and check the backup, and write nothing. Default `false`. */
  readonly dryRun?: boolean | undefined;
}

const RESTORE_OPTIONS: OptionNames<RestoreOptions> = {
  ...WORK_OPTIONS,
  file: 'text',
  directory: 'text',
  nodeId: true,
  address: 'text',
  clusterName: 'text?',
  toIndex: 'count?',
  bumpIndex: 'count?',
  dryRun: 'flag?',
};

/** What was restored. */
export interface RestoreReport {
  readonly file: string;
  readonly directory: string;
  readonly backup: BackupHeader;
  /** Whose data it is now: a new cluster, a new store. */
  readonly identity: StoreIdentity;
  readonly address: string;
  readonly hardState: HardState;
  /** The last entry that the restore appended. */
  readonly lastLogId: LogId;
  /** The index after which the log continues once the node has started; 0 if it continues after `lastLogId`. */
  readonly bumpIndex: LogIndex;
  /** Entries that held a membership of the old cluster, and are blank now. */
  readonly blankedIndexes: readonly LogIndex[];
}

/**
 * The state is that of the backup: its snapshot, and its entries at their old positions. Memberships of the old cluster
 * are taken out, and a last entry makes the node the only voter. The cluster id is new, so that nodes of the old cluster
 * and of this one refuse each other. Further nodes join as new ones. At its first start the node moves its log to
 * `bumpIndex`, so that no position or fencing token of the old cluster is used again.
 *
 * No node starts on the directory until all of it is on the disk.
 * @throws CorruptionError when the backup is damaged
 * @throws RangeError when the backup does not reach to `toIndex`, or begins behind it; when `bumpIndex` is out of range
 * @throws StorageError when something can't be read or written, or the directory is not empty
 */
export async function restoreBackup(options: RestoreOptions): Promise<RestoreReport> {
  checkOptionNames('restoreBackup', options, RESTORE_OPTIONS);
  const { nodeId, address } = options;
  checkNode(nodeId, address);
  const directory = resolve(options.directory);
  await checkEmpty(directory);
  const reader = await BackupReader.open(systemFileSystem, resolve(options.file));
  try {
    const clusterName = options.clusterName ?? reader.header.source.clusterName;
    if (clusterName === '') {
      throw new IdentityError('the name of the cluster must not be empty');
    }
    const instanceId = systemRandom.uniqueId();
    const identity = { nodeId, instanceId, clusterId: newClusterId(instanceId, reader.header.source), clusterName };
    const lastIndex = lastIndexOf(reader.header, options.toIndex);
    const { lastLogId, hardState } = reader.header;
    const end = recoveredEnd({ ...ownLogId(lastLogId), index: lastIndex }, hardState.term, options);
    const restore = new Restore(reader, { identity, address, lastIndex, end, work: new Work(options) });
    if (options.dryRun === true) {
      await restore.into(null);
    } else {
      await fillDirectory(directory, (aside) => restore.intoDirectory(aside));
    }
    return { file: resolve(options.file), directory, ...restore.report };
  } finally {
    await reader.close();
  }
}

/** @throws RangeError */
function lastIndexOf({ snapshot, lastLogId }: BackupHeader, toIndex: LogIndex = lastLogId.index): LogIndex {
  const firstIndex = snapshot?.meta.lastLogId.index ?? 1;
  if (toIndex >= firstIndex && toIndex <= lastLogId.index) {
    return toIndex;
  }
  const cure = 'take another one, or make one that reaches back with backup --to-index, while the log does';
  throw new RangeError(
    `this backup can be restored to any entry from ${firstIndex} to ${lastLogId.index}, not to ${toIndex}: ${cure}`,
  );
}

interface NewOwner {
  readonly identity: StoreIdentity;
  readonly address: string;
  readonly lastIndex: LogIndex;
  readonly end: RecoveredEnd;
  readonly work: Work;
}

interface Stores {
  readonly logStore: LogStore;
  readonly snapshotStore: SnapshotStore;
}

class Restore {
  readonly #reader: BackupReader;
  readonly #owner: NewOwner;
  readonly #blanked: LogIndex[] = [];
  #lastTimeMs: number;

  constructor(reader: BackupReader, owner: NewOwner) {
    const { snapshot } = reader.header;
    this.#reader = reader;
    this.#owner = owner;
    this.#lastTimeMs = snapshot?.meta.lastTimeMs ?? 0;
  }

  get report(): Omit<RestoreReport, 'file' | 'directory'> {
    const { identity, address } = this.#owner;
    return {
      backup: this.#reader.header,
      identity,
      address,
      hardState: this.#hardState,
      ...this.#owner.end,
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

  /** Without stores everything is read and checked all the same. */
  async into(stores: Stores | null): Promise<void> {
    const parts = this.#reader.parts(this.#owner.work);
    if (stores !== null) {
      await this.#begin(stores);
    }
    let part = await parts.next();
    while (part.done !== true && part.value.type === 'entries') {
      const wanted = part.value.entries.filter(({ logId }) => logId.index <= this.#owner.lastIndex);
      const entries = wanted.map((entry) => this.#own(entry));
      if (entries.length > 0) {
        await stores?.logStore.append(entries);
      }
      part = await parts.next();
    }
    await this.#restoreSnapshot(stores, piecesFrom(part, parts));
    if (stores === null) {
      return;
    }
    await stores.logStore.append(recoveryEntries(this.#owner.end, this.#membership(), this.#lastTimeMs));
    await stores.logStore.saveCommitted(this.#owner.end.lastLogId);
    await stores.logStore.close();
    await stores.snapshotStore.close();
  }

  get #hardState(): HardState {
    return {
      term: this.#owner.end.lastLogId.term,
      votedFor: this.#owner.identity.nodeId,
      promiseMs: 0,
      lostUpTo: null,
    };
  }

  async #begin({ logStore, snapshotStore }: Stores): Promise<void> {
    const { identity } = this.#owner;
    const { nodeId, clusterName, instanceId } = identity;
    await logStore.open({ nodeId, clusterName, newInstanceId: instanceId });
    await logStore.saveIdentity(identity);
    await logStore.saveHardState(this.#hardState);
    await snapshotStore.open(identity);
    const { snapshot } = this.#reader.header;
    if (snapshot !== null) {
      await logStore.purge(ownLogId(snapshot.meta.lastLogId));
    }
  }

  /** Nodes that join get it first: the members of the old cluster must mean nothing to them. */
  async #restoreSnapshot(stores: Stores | null, pieces: AsyncGenerator<Uint8Array, void>): Promise<void> {
    const { snapshot } = this.#reader.header;
    if (snapshot === null || stores === null) {
      while ((await pieces.next()).done !== true) {}
      return;
    }
    const { lastTimeMs, membership } = snapshot.meta;
    const lastLogId = ownLogId(snapshot.meta.lastLogId);
    const id = `${lastLogId.term}-${lastLogId.index}-${systemRandom.uniqueId()}`;
    const stored = { logId: ownLogId(membership.logId), membership: this.#membership() };
    const meta = { id, lastLogId, lastTimeMs, membership: stored };
    const writer = await stores.snapshotStore.create(meta, snapshot.codecId);
    for await (const piece of pieces) {
      await writer.write(piece);
    }
    await writer.publish();
    await writer.close({ keep: false });
  }

  /** The entry as it is in the new cluster. */
  #own(entry: Entry): Entry {
    this.#lastTimeMs = Math.max(this.#lastTimeMs, entry.timeMs);
    const logId = ownLogId(entry.logId);
    if (entry.kind !== 'membership') {
      return { ...entry, logId };
    }
    this.#blanked.push(logId.index);
    return blankEntry(logId, entry.timeMs);
  }

  #membership(): ReturnType<typeof membershipOf> {
    const { identity, address } = this.#owner;
    return membershipOf({ nodeId: identity.nodeId, instanceId: identity.instanceId, address, metadata: null });
  }
}

/** What is left of the parts of a backup. */
async function* piecesFrom(
  first: IteratorResult<BackupPart, void>,
  parts: AsyncGenerator<BackupPart, void>,
): AsyncGenerator<Uint8Array, void> {
  for (let part = first; part.done !== true; part = await parts.next()) {
    if (part.value.type === 'piece') {
      yield part.value.bytes;
    }
  }
}
