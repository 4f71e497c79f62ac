/**
 * The `SnapshotStore` of one group in the shared log. A snapshot is collected in memory and published as a record of
 * the shared log's journal. A snapshot that grows beyond `SMALL_SNAPSHOT_BYTES` is written to the *large store*
 * instead, a separate snapshot store for this group. In the background, small snapshots move on to the *archive*.
 */
import { CorruptionError, SnapshotError, StorageError } from 'zlayer-consensus';
import type {
  SnapshotMeta,
  SnapshotReader,
  SnapshotStore,
  SnapshotWriter,
  StateChecksum,
  StateVerdict,
  StoredSnapshot,
  StoreIdentity,
  StoreOptions,
} from 'zlayer-consensus/ports';
import {
  ByteReader,
  ByteWriter,
  checkStoreOwner,
  corruptionErrorIn,
  crcOf,
  readStoredSnapshot,
  storeName,
  writeStoredSnapshot,
} from 'zlayer-consensus/toolkit';
import { nullIfCorrupt } from './archive.ts';
import type { SnapshotLocation } from './group-image.ts';
import { nullIfBlockMoved, type OpenGroup } from './open-group.ts';

const SMALL_SNAPSHOT_BYTES = 64 * 1024;

interface SmallSnapshot {
  readonly snapshot: StoredSnapshot;
  readonly data: Uint8Array;
}

/** A snapshot that is being written. The next writer with the same snapshot ID and codec resumes it. */
interface Unfinished {
  readonly meta: SnapshotMeta;
  readonly codecId: string;
  /** The bytes so far, while the snapshot is small. */
  chunks: Uint8Array[];
  sizeBytes: number;
  checksum: number;
  /** The writer of the large store, once the snapshot has outgrown `chunks`. */
  large: SnapshotWriter | null;
}

export class GroupSnapshotStore implements SnapshotStore {
  readonly isDurable: boolean;
  readonly saveBackup: SnapshotStore['saveBackup'];
  readonly freeBytes?: () => Promise<number>;
  readonly #groupOf: () => OpenGroup | null;
  #group: OpenGroup | null = null;
  #options: StoreOptions = {};
  /** The large store; `null` until it is first needed. */
  #large: SnapshotStore | null = null;
  /** The small snapshot that `open` has read. It is kept so that the first call of `latest` does not read it again. */
  #preloaded: SmallSnapshot | null = null;
  #unfinished: Unfinished | null = null;
  /** The only writer that may still write. */
  #writer: SnapshotWriter | null = null;
  /** Serializes all calls. */
  #queue: Promise<unknown> = Promise.resolve();

  /** @param groupOf Returns the group while its log store is open. */
  constructor(
    { isDurable, freeBytes }: Pick<SnapshotStore, 'isDurable' | 'freeBytes'>,
    groupOf: () => OpenGroup | null,
    saveBackup: SnapshotStore['saveBackup'],
  ) {
    this.isDurable = isDurable;
    if (freeBytes !== undefined) {
      this.freeBytes = freeBytes;
    }
    this.#groupOf = groupOf;
    this.saveBackup = saveBackup;
  }

  /** @throws CorruptionError if the latest snapshot is missing or corrupt */
  open(identity: StoreIdentity, options: StoreOptions = {}): Promise<StoredSnapshot | null> {
    return this.#exclusive(async () => {
      const group = this.#groupOf();
      if (group === null || this.#group !== null) {
        throw new StorageError('the snapshot store of a group is opened once, after its log store');
      }
      checkStoreOwner(storeName(group.identity), identity, `the snapshot of group ${group.id}`);
      this.#group = group;
      this.#options = options;
      if (group.image.head.snapshot?.type !== 'large') {
        this.#preloaded = await readSmall(group);
        return this.#preloaded?.snapshot ?? null;
      }
      const { latest } = await this.#openLarge(group);
      if (latest === null) {
        group.markCorrupt();
        throw new CorruptionError(`the snapshot of group ${group.id} is missing or corrupt: replace this replica`);
      }
      return latest;
    });
  }

  create(meta: SnapshotMeta, codecId: string): Promise<SnapshotWriter> {
    return this.#exclusive(async () => {
      const group = this.#opened('create');
      this.#writer = null;
      const canResume = this.#unfinished?.meta.id === meta.id && this.#unfinished.codecId === codecId;
      if (!canResume) {
        await this.#discardUnfinished();
      }
      this.#unfinished ??= { meta, codecId, chunks: [], sizeBytes: 0, checksum: 0, large: null };
      this.#writer = this.#writerOf(group, this.#unfinished);
      return this.#writer;
    });
  }

  latest(): Promise<SnapshotReader | null> {
    return this.#exclusive(async () => {
      const group = this.#opened('latest');
      if (group.image.head.snapshot?.type === 'large') {
        return (await this.#large?.latest()) ?? null;
      }
      const small = this.#preloaded ?? (await readSmall(group).catch(nullIfCorrupt));
      this.#preloaded = null;
      return small === null ? null : readerOf(small);
    });
  }

  async saveChecksum(checksum: StateChecksum | null): Promise<void> {
    const group = this.#opened('saveChecksum');
    group.checkWritable('saveChecksum');
    if (checksum !== group.image.head.checksum) {
      const { verdict, stuckWork } = group.image.head;
      group.change({ type: 'checksum', checksum, verdict, stuckWork });
    }
    await group.journal.acknowledge();
  }

  async loadChecksum(): Promise<StateChecksum | null> {
    return this.#opened('loadChecksum').image.replayChecksum;
  }

  /** Saves the result of comparing the replicas' states. It shares the record `checksum` with two other fields. */
  async saveVerdict(verdict: StateVerdict | null): Promise<void> {
    const group = this.#opened('saveVerdict');
    group.checkWritable('saveVerdict');
    const { checksum, stuckWork } = group.image.head;
    group.change({ type: 'checksum', checksum, verdict: verdict ?? undefined, stuckWork });
    await group.journal.acknowledge();
  }

  async loadVerdict(): Promise<StateVerdict | null> {
    return this.#opened('loadVerdict').image.head.verdict ?? null;
  }

  /** Closes the store. Also removes the large store, unless it holds the latest snapshot. */
  close(): Promise<void> {
    return this.#exclusive(async () => {
      const group = this.#group;
      const large = this.#large;
      this.#group = null;
      this.#large = null;
      this.#writer = null;
      this.#unfinished = null;
      this.#preloaded = null;
      await large?.close();
      const isLargeObsolete = large !== null && group?.image.head.snapshot?.type !== 'large';
      if (group !== null && isLargeObsolete) {
        await removeLarge(group).catch((error: unknown) => this.#options.onCleanupFailure?.(error));
      }
    });
  }

  #writerOf(group: OpenGroup, unfinished: Unfinished): SnapshotWriter {
    const ifCurrent = <T>(action: string, run: () => Promise<T>): Promise<T> =>
      this.#exclusive(async () => {
        if (this.#writer !== writer) {
          throw new SnapshotError(`${action}: snapshot ${unfinished.meta.id} is no longer being written here`);
        }
        return await run();
      });
    const writer: SnapshotWriter = {
      get offsetBytes() {
        return unfinished.large?.offsetBytes ?? unfinished.sizeBytes;
      },
      get checksum() {
        return unfinished.large?.checksum ?? unfinished.checksum;
      },
      write: (chunk) => ifCurrent('write', () => this.#write(group, unfinished, chunk)),
      async *chunks() {
        yield* unfinished.large?.chunks() ?? unfinished.chunks;
      },
      publish: () => ifCurrent('publish', () => this.#publish(group, unfinished)),
      close: ({ keep }) =>
        this.#exclusive(async () => {
          if (this.#writer === writer) {
            this.#writer = null;
            await (keep ? undefined : this.#discardUnfinished());
          } else if (this.#unfinished !== unfinished) {
            // The snapshot was published or discarded, so no newer writer has taken over `unfinished.large`.
            await unfinished.large?.close({ keep: false });
          }
        }),
    };
    return writer;
  }

  async #write(group: OpenGroup, unfinished: Unfinished, chunk: Uint8Array): Promise<void> {
    if (unfinished.large === null && unfinished.sizeBytes + chunk.length <= SMALL_SNAPSHOT_BYTES) {
      // The chunk is copied, because it may be a view that pins a much larger buffer.
      unfinished.chunks.push(new Uint8Array(chunk));
      unfinished.sizeBytes += chunk.length;
      unfinished.checksum = crcOf([chunk], unfinished.checksum);
      return;
    }
    try {
      if (unfinished.large === null) {
        unfinished.large = await this.#createLarge(group, unfinished);
        await unfinished.large.write(Buffer.concat(unfinished.chunks.splice(0)));
      }
      await unfinished.large.write(chunk);
    } catch (error) {
      await this.#discardUnfinished();
      throw error;
    }
  }

  async #createLarge(group: OpenGroup, { meta, codecId }: Unfinished): Promise<SnapshotWriter> {
    const store = this.#large ?? (await this.#openLarge(group)).store;
    const writer = await store.create(meta, codecId);
    if (writer.offsetBytes === 0) {
      return writer;
    }
    // The large store has resumed a partial snapshot from an earlier process. The caller is writing from offset 0, so
    // the partial snapshot is discarded.
    await writer.close({ keep: false });
    return await store.create(meta, codecId);
  }

  async #publish(group: OpenGroup, unfinished: Unfinished): Promise<StoredSnapshot> {
    const { meta, codecId, chunks, sizeBytes, checksum, large } = unfinished;
    this.#writer = null;
    this.#unfinished = null;
    const snapshot = (await large?.publish()) ?? { meta, sizeBytes, checksum, codecId };
    const location: SnapshotLocation =
      large === null
        ? { type: 'journal', bytes: encodeSmall({ snapshot, data: Buffer.concat(chunks) }) }
        : { type: 'large', sizeBytes: snapshot.sizeBytes };
    group.checkWritable('publish');
    group.change({ type: 'snapshot', snapshot: location });
    this.#preloaded = null;
    await group.journal.acknowledge();
    return snapshot;
  }

  async #discardUnfinished(): Promise<void> {
    const large = this.#unfinished?.large;
    this.#writer = null;
    this.#unfinished = null;
    await large?.close({ keep: false });
  }

  async #openLarge(group: OpenGroup): Promise<{ store: SnapshotStore; latest: StoredSnapshot | null }> {
    const store = group.largeSnapshots.store(group.id);
    const latest = await store.open(group.identity, this.#options);
    this.#large = store;
    return { store, latest };
  }

  #opened(action: string): OpenGroup {
    if (this.#group === null) {
      throw new StorageError(`${action}: the snapshot store is closed`);
    }
    return this.#group;
  }

  #exclusive<T>(run: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(run);
    this.#queue = result.then(
      () => undefined,
      () => undefined,
    );
    return result;
  }
}

/** @throws CorruptionError */
export function decodeSmallSnapshot(bytes: Uint8Array): SmallSnapshot {
  const reader = new ByteReader(bytes, corruptionErrorIn('snapshot in the shared log'));
  const snapshot = readStoredSnapshot(reader);
  const data = reader.bytes();
  reader.end();
  if (data.length !== snapshot.sizeBytes || crcOf([data]) !== snapshot.checksum) {
    throw reader.problem('its size or checksum does not match');
  }
  return { snapshot, data };
}

function encodeSmall({ snapshot, data }: SmallSnapshot): Uint8Array {
  const writer = new ByteWriter(data.length + 1024);
  writeStoredSnapshot(writer, snapshot);
  writer.bytes(data);
  return writer.finish();
}

/** Resolves with `null` if the group has no small snapshot. */
async function readSmall(group: OpenGroup): Promise<SmallSnapshot | null> {
  const { snapshot } = group.image.head;
  if (snapshot?.type === 'journal') {
    return decodeSmallSnapshot(snapshot.bytes);
  }
  if (snapshot?.type !== 'archive') {
    return null;
  }
  const reading = group.archive.read(group.id, snapshot).then(decodeSmallSnapshot);
  const small = await nullIfBlockMoved(group, snapshot.position, reading);
  // `null` means that the block was moved or dropped during the read, so the location is looked up again.
  return small ?? (await readSmall(group));
}

function readerOf({ snapshot, data }: SmallSnapshot): SnapshotReader {
  return {
    snapshot,
    async *chunks(fromOffset) {
      if (fromOffset < data.length) {
        yield data.subarray(fromOffset);
      }
    },
    close: () => Promise.resolve(),
  };
}

async function removeLarge(group: OpenGroup): Promise<void> {
  group.checkWritable('remove the large snapshots');
  // If a restart discarded the record of the newer, small snapshot, the group would need the removed files again.
  await group.journal.seal();
  await group.largeSnapshots.remove(group.id);
}
