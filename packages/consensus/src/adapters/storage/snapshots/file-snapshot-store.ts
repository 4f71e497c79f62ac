/** The `SnapshotStore` that stores each snapshot in a file. */

import { join, resolve } from 'node:path';
import { CorruptionError, describeValue, StorageError } from '../../../base/errors.ts';
import type { FileSystem } from '../../../base/ports/file-system.ts';
import type { StoreIdentity, StoreOptions } from '../../../base/ports/log-store.ts';
import type {
  CorruptSnapshot,
  SnapshotReader,
  SnapshotStore,
  SnapshotWriter,
  StateVerdict,
  StoredSnapshot,
} from '../../../base/ports/snapshot-store.ts';
import type { StateChecksum } from '../../../base/ports/state-machine.ts';
import { checkStoreOwner, storeName } from '../../../base/storage/store-identity.ts';
import { checkOptions, required, STRING } from '../../../base/validation.ts';
import type { SnapshotMeta } from '../../../core/message.ts';
import { checkedFileSystem, directoryBytes, isMissing } from '../../system/file-io.ts';
import { retryTransient, systemFileSystemWith } from '../../system/system-file-system.ts';
import { addChecksum, type ChecksumFile, readChecksum, readChecksums, writeChecksums } from './checksum-file.ts';
import { EARLIER_SNAPSHOT_FILE, ONLY_EARLIER_SNAPSHOT } from './earlier-snapshot.ts';
import { FileSnapshotWriter, UnfinishedSnapshot } from './file-snapshot-writer.ts';
import { RetainedSnapshot, RetainedSnapshots } from './retained-snapshots.ts';
import { type DirectoryState, fileName, readDirectory, verifySnapshotFile } from './snapshot-directory.ts';
import { BLOCK_BYTES_MAX, BLOCK_BYTES_MIN, encodeHeader, type FileHeader } from './snapshot-file.ts';
import { readVerdict, writeVerdict } from './verdict-file.ts';

/** Options for `FileSnapshotStore`. */
export interface FileSnapshotStoreOptions {
  /**
   * The directory of the snapshot files, which is created if it does not exist. The store takes no lock, so the caller
   * must ensure exclusive access.
   */
  readonly directory: string;
  /**
   * The size of a checksummed block, 512 B to 16 MiB. Snapshots are buffered and read a block at a time. Default 256
   * KiB.
   */
  readonly blockBytes?: number;
  /** Default: the real file system. */
  readonly fileSystem?: FileSystem;
}

/** The defaults of `FileSnapshotStoreOptions`. */
export const FILE_SNAPSHOT_STORE_DEFAULTS: Readonly<{ blockBytes: number }> = Object.freeze({
  blockBytes: 256 * 1024,
});

/**
 * Stores each snapshot as a file of checksummed blocks. A file gets its final name only once it is durable, so a crash
 * leaves it either complete or marked as unfinished. Older snapshots are removed only after the new one is durable.
 *
 * `open` checks each file's header, trailer and size. Blocks are checked when they are read, because a snapshot may be
 * much larger than memory. A corrupt file is quarantined: it is renamed to `*.damaged` and left for the operator.
 */
export class FileSnapshotStore implements SnapshotStore {
  readonly isDurable = true;
  readonly #directory: string;
  readonly #blockBytes: number;
  readonly #fileSystem: FileSystem;
  readonly #retained: RetainedSnapshots;
  #isOpen = false;
  #options: StoreOptions = {};
  /** Serializes the calls that modify the store. */
  #queue: Promise<unknown> = Promise.resolve();
  #lastSequence = 0;
  /** The name of the log store that new snapshots belong to. */
  #owner = '';
  /** The partly written snapshot, if any. It can be resumed until the store is closed. */
  #unfinished: UnfinishedSnapshot | null = null;
  /** The only writer that may still write. */
  #writer: SnapshotWriter | null = null;
  /** The contents of the checksum file; `null` until the first checksum is saved. */
  #checksums: readonly StateChecksum[] | null = null;

  /** @throws TypeError, RangeError if an option is unknown or out of range */
  constructor(options: FileSnapshotStoreOptions) {
    checkOptions('FileSnapshotStore', options, {
      blockBytes: true,
      directory: required(STRING),
      fileSystem: true,
    });
    const { directory, blockBytes } = { ...FILE_SNAPSHOT_STORE_DEFAULTS, ...options };
    requireWithin('blockBytes', blockBytes, [BLOCK_BYTES_MIN, BLOCK_BYTES_MAX]);
    this.#directory = directory;
    this.#blockBytes = blockBytes;
    const system = systemFileSystemWith((call) => retryTransient(call, this.#options.storageTimeoutMs));
    const fileSystem = checkedFileSystem(options.fileSystem ?? system);
    // Most callers continue after a failed removal, so it is reported here.
    const remove = (path: string): Promise<void> =>
      fileSystem.remove(path).catch((error: unknown) => {
        this.#options.onCleanupFailure?.(error);
        throw error;
      });
    this.#fileSystem = { ...fileSystem, remove };
    this.#retained = new RetainedSnapshots({
      fileSystem: this.#fileSystem,
      directory,
      onCorruption: (retained) => this.#exclusive(() => this.#retained.quarantine(retained)),
    });
  }

  /**
   * Scans the directory, quarantines corrupt files and removes obsolete ones.
   * @param identity The identity of the node's log store. Tools may omit it to skip the ownership check.
   * @returns The newest snapshot, or `null` if there is none.
   * @throws IdentityError (`IDENTITY`) if a snapshot belongs to another log
   * @throws CorruptionError (`CORRUPTION`) if only the earlier snapshot of release 0.3.0 is intact
   * @throws StorageError (`STORAGE`) if the store is already open, the directory cannot be used, or a file has an
   * unsupported format version
   */
  open(identity?: StoreIdentity, options?: StoreOptions): Promise<StoredSnapshot | null> {
    return this.#exclusive(async () => {
      if (this.#isOpen) {
        throw new StorageError('this FileSnapshotStore is already open: each node needs its own');
      }
      this.#options = options ?? {};
      await this.#fileSystem.makeDirectory(this.#directory);
      const state = await readDirectory(this.#fileSystem, this.#directory);
      if (identity !== undefined) {
        for (const { file } of state.snapshots) {
          checkStoreOwner(file.header.owner, identity, this.#directory);
        }
      }
      if (state.hasEarlierSnapshot) {
        this.#deferRemovalOfEarlier(state);
      }
      // A visible name may not be durable, if the previous process exited before syncing the directory.
      await this.#fileSystem.syncDirectory(this.#directory);
      await this.#retained.load(state);
      for (const path of state.unfinished) {
        await this.#fileSystem.remove(path);
      }
      this.#lastSequence = state.lastSequence;
      this.#owner = identity === undefined ? '' : storeName(identity);
      this.#isOpen = true;
      return this.#retained.newest()?.snapshot ?? null;
    });
  }

  create(meta: SnapshotMeta, codecId: string): Promise<SnapshotWriter> {
    return this.#exclusive(async () => {
      this.#checkOpen('create');
      this.#writer = null;
      const header = encodeHeader({ meta, codecId, owner: this.#owner, blockBytes: this.#blockBytes });
      const previous = this.#unfinished;
      const isResumed = previous !== null && isSame(previous.info.header, header);
      const unfinished = isResumed ? previous : await this.#begin(header);
      const writer: SnapshotWriter = new FileSnapshotWriter(unfinished, {
        exclusive: (run) => this.#exclusive(run),
        isCurrent: () => this.#isOpen && this.#writer === writer,
        discard: () => this.#discardUnfinished(),
        publish: () => this.#publish(unfinished),
      });
      this.#unfinished = unfinished;
      this.#writer = writer;
      return writer;
    });
  }

  /** Opens the newest snapshot. Returns `null` if there is none, or it is corrupt or deleted. */
  latest(): Promise<SnapshotReader | null> {
    return this.#exclusive(async () => {
      this.#checkOpen('latest');
      const newest = this.#retained.newest();
      if (newest === null) {
        return null;
      }
      const isPinned = await tryPin(newest);
      return isPinned ? this.#retained.read(newest) : null;
    });
  }

  remove(id: string): Promise<void> {
    return this.#exclusive(async () => {
      this.#checkOpen('remove');
      if (this.#retained.newest()?.snapshot.meta.id === id) {
        await this.#retained.replaceWith(null);
      }
    });
  }

  async saveChecksum(checksum: StateChecksum | null, wantsSync = false): Promise<void> {
    try {
      await this.#exclusive(async () => {
        const file = this.#checksumFile('saveChecksum');
        this.#checksums =
          checksum === null ? [] : addChecksum(this.#checksums ?? (await readChecksums(file)), checksum);
        await writeChecksums(file, this.#checksums, wantsSync);
      });
    } catch (error) {
      // The write may have failed because the directory was removed. `checkFiles` then throws a more useful error.
      await this.checkFiles();
      throw error;
    }
  }

  loadChecksum(): Promise<StateChecksum | null> {
    return this.#exclusive(() => readChecksum(this.#checksumFile('loadChecksum')));
  }

  saveVerdict(verdict: StateVerdict | null): Promise<void> {
    return this.#exclusive(() => writeVerdict(this.#checksumFile('saveVerdict'), verdict));
  }

  loadVerdict(): Promise<StateVerdict | null> {
    return this.#exclusive(() => readVerdict(this.#checksumFile('loadVerdict')));
  }

  /**
   * Writes `replaced-INDEX-NUMBER.backup` into the store's directory. The file gets that name only after it has been
   * synced and read back.
   */
  async saveBackup(reader: SnapshotReader, source: StoreIdentity): Promise<string> {
    const fileSystem = this.#fileSystem;
    const { snapshot } = reader;
    const { meta, codecId } = snapshot;
    const header = encodeHeader({ meta, codecId, owner: this.#owner, source, blockBytes: this.#blockBytes });
    const { sequence, path } = await this.#exclusive(() => this.#nameBackup(meta));
    // Write under the name of an unfinished snapshot, so that the next start removes the file after a crash.
    const partial = join(this.#directory, fileName('unfinished', sequence));
    const copy = await UnfinishedSnapshot.create(fileSystem, { path: partial, sequence, header });
    try {
      for await (const chunk of reader.chunks(0)) {
        await copy.append(chunk);
      }
      await copy.finish();
      await copy.file.close();
      const { problem, snapshot: written } = await verifySnapshotFile(partial, fileSystem);
      if (problem !== null || written?.checksum !== snapshot.checksum) {
        throw new CorruptionError(`the backup does not match its snapshot: ${problem ?? 'the checksums differ'}`);
      }
      await fileSystem.rename(partial, path);
      await fileSystem.syncDirectory(this.#directory);
      return resolve(path);
    } catch (error) {
      await copy.discard();
      throw error;
    }
  }

  listCorrupt(): readonly CorruptSnapshot[] {
    return this.#retained.corrupt;
  }

  /** @throws StorageError if the newest snapshot or the directory was removed */
  async checkFiles(): Promise<void> {
    const newest = this.#retained.newest();
    const path = newest?.path ?? this.#directory;
    const exists = await this.#fileSystem.exists(path);
    // Ignore a missing file if the newest snapshot has changed during the check, because the store itself may then have
    // removed or renamed the file.
    const isStillInUse = this.#isOpen && this.#retained.newest() === newest;
    if (!exists && isStillInUse) {
      throw new StorageError(`${path} was removed or replaced while in use`);
    }
  }

  freeBytes(): Promise<number> {
    return this.#fileSystem.freeBytes(this.#directory);
  }

  usedBytes(): Promise<number> {
    return directoryBytes(this.#fileSystem, this.#directory);
  }

  /** Waits for the write in progress, then closes all files. Open readers fail on their next read. */
  close(): Promise<void> {
    return this.#exclusive(async () => {
      this.#isOpen = false;
      this.#writer = null;
      await this.#unfinished?.file.close().catch(() => {});
      this.#unfinished = null;
      await this.#retained.close();
    });
  }

  /**
   * Schedules the removal of `EARLIER_SNAPSHOT_FILE`.
   * @throws CorruptionError if the directory has no other intact snapshot
   */
  #deferRemovalOfEarlier({ snapshots, corrupt }: DirectoryState): void {
    if (snapshots.length === 0) {
      const { message, remedy } = ONLY_EARLIER_SNAPSHOT;
      const details = corrupt.map(({ location, problem }) => `; ${location} is corrupt (${problem})`).join('');
      throw new CorruptionError(`${message}${details}: ${remedy}`);
    }
    // A failure can be ignored here, because `remove` has reported it to `onCleanupFailure`. The next start repeats a
    // removal that has failed or was not durable.
    const path = join(this.#directory, EARLIER_SNAPSHOT_FILE);
    this.#options.deferCleanup?.(() => this.#fileSystem.remove(path).catch(() => {}));
  }

  async #begin(header: FileHeader): Promise<UnfinishedSnapshot> {
    await this.#discardUnfinished();
    this.#lastSequence += 1;
    const path = join(this.#directory, fileName('unfinished', this.#lastSequence));
    return await UnfinishedSnapshot.create(this.#fileSystem, { path, sequence: this.#lastSequence, header });
  }

  /**
   * Reserves a sequence number and a path for a backup. Sequence numbers can repeat after a restart, so numbers that
   * would overwrite an earlier backup are skipped.
   */
  async #nameBackup({ lastLogId }: SnapshotMeta): Promise<{ sequence: number; path: string }> {
    this.#checkOpen('saveBackup');
    const names = await this.#fileSystem.list(this.#directory);
    const name = (): string => `replaced-${lastLogId.index}-${this.#lastSequence}.backup`;
    do {
      this.#lastSequence += 1;
    } while (names.includes(name()));
    return { sequence: this.#lastSequence, path: join(this.#directory, name()) };
  }

  async #discardUnfinished(): Promise<void> {
    await this.#unfinished?.discard();
    this.#unfinished = null;
  }

  /** Syncs the content before renaming the file, so that a file with a final name is always complete. */
  async #publish(unfinished: UnfinishedSnapshot): Promise<SnapshotReader> {
    const { sequence, header } = unfinished.info;
    const snapshot = await unfinished.finish();
    const path = join(this.#directory, fileName('snapshot', sequence));
    await this.#fileSystem.rename(unfinished.info.path, path);
    try {
      await this.#fileSystem.syncDirectory(this.#directory);
    } catch (error) {
      // The file may or may not survive a crash. Either is safe: the snapshot was never reported as published, and the
      // previous snapshot remains.
      await this.#fileSystem.remove(path).catch(() => {});
      throw error;
    }
    const retained = new RetainedSnapshot(this.#fileSystem, sequence, { path, header, snapshot });
    await retained.pin(unfinished.file);
    this.#unfinished = null;
    await this.#retained.replaceWith(retained);
    return this.#retained.read(retained);
  }

  #checksumFile(action: string): ChecksumFile {
    this.#checkOpen(action);
    return { fileSystem: this.#fileSystem, directory: this.#directory, owner: this.#owner };
  }

  #checkOpen(action: string): void {
    if (!this.#isOpen) {
      throw new StorageError(`${action}: the snapshot store is closed`);
    }
  }

  #exclusive<T>(run: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(run);
    this.#queue = result.catch(() => {});
    return result;
  }
}

/**
 * Opens and pins a snapshot's file. Returns false if the file was deleted, for example to free up disk space. A new
 * snapshot must then be built.
 */
async function tryPin(retained: RetainedSnapshot): Promise<boolean> {
  try {
    await retained.pin();
    return true;
  } catch (error) {
    if (!isMissing(error)) {
      throw error;
    }
    retained.corruption = new CorruptionError(`snapshot file '${retained.path}' is missing`, error);
    return false;
  }
}

/** True if both headers describe the same snapshot in the same format. */
function isSame(header: FileHeader, other: FileHeader): boolean {
  return Buffer.compare(header.bytes, other.bytes) === 0;
}

function requireWithin(name: string, value: number, [min, max]: readonly [number, number]): void {
  if (!Number.isInteger(value) || value < min || value > max) {
    throw new RangeError(`${name} must be an integer between ${min} and ${max}, not ${describeValue(value)}`);
  }
}
