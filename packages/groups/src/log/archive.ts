/**
 * The archive: the long-term part of a host's shared log. It is a `LogStore` in which each entry holds one immutable
 * *block*: consecutive entries of one group (an *extent*), or a small snapshot. An entry of that store can span several
 * indexes, and a block's *position* is the first of them. The other part of the shared log, the journal, records which
 * blocks are still needed. A block has this layout:
 *
 * ```text
 *    0  format version : u8
 *    1  group : u64
 *    9  content
 * ```
 */
import { CorruptionError } from 'zlayer-consensus';
import type { Entry, LogStore, LogStoreState } from 'zlayer-consensus/ports';
import { isSameLogId, lastIndexOf, lastLogIdOf, logId, normalEntry } from 'zlayer-consensus/ports';
import {
  allocatePayload,
  ByteReader,
  corruptionErrorIn,
  decodeRecord,
  MAX_ENTRY_COUNT,
  putCounter,
  rejectNewerFormat,
} from 'zlayer-consensus/toolkit';
import type { BlockRef, Extent, GroupId } from './group-image.ts';
import { STORE_TERM } from './journal.ts';
import { FORMAT_VERSION } from './journal-format.ts';

const BLOCK_HEADER_BYTES = 9;

/** The group field of the empty block that `seal` writes. */
const NO_GROUP = 0;

/**
 * A block occupies one index of the store for every `BYTES_PER_POSITION` bytes of its size. The size of the archive can
 * thus be estimated from its first and last index, without reading it.
 */
export const BYTES_PER_POSITION = 64;

/** The target size of a write, and of a read of several blocks. */
const TRANSFER_BYTES: number = 1024 * 1024;

/** A block and the group that it belongs to. */
export interface GroupBlock extends BlockRef {
  readonly group: GroupId;
}

export function positionCountOf(sizeBytes: number): number {
  return Math.min(Math.ceil((BLOCK_HEADER_BYTES + sizeBytes) / BYTES_PER_POSITION), MAX_ENTRY_COUNT);
}

/** Reads and writes the blocks. Reads may run at any time, but only one write may be in progress. */
export class Archive {
  readonly #store: LogStore;
  #lastPurged: number;
  #last: number;
  #unwritten: Entry[] = [];
  #unwrittenBytes = 0;

  constructor(store: LogStore, { lastPurged, lastLogId }: LogStoreState) {
    this.#store = store;
    this.#lastPurged = lastPurged.index;
    this.#last = lastLogId.index;
  }

  get lastPurged(): number {
    return this.#lastPurged;
  }

  /** The number of positions that blocks occupy, whether they are needed or not. */
  get positionCount(): number {
    return this.#last - this.#lastPurged;
  }

  has(position: number): boolean {
    return this.#lastPurged < position && position <= this.#last;
  }

  /** Adds a block with the concatenation of `parts`. Nothing may refer to the block before `seal` has resolved. */
  async add(group: GroupId, parts: readonly Uint8Array[]): Promise<BlockRef> {
    const block = this.#enqueue(group, parts);
    if (this.#unwrittenBytes >= TRANSFER_BYTES) {
      await this.#write();
    }
    return block;
  }

  /**
   * Makes all blocks durable, and then writes an empty block. At a restart, a store discards its last write if that
   * write is corrupt. With the empty block as the last write, no real block can be discarded silently.
   */
  async seal(): Promise<void> {
    await this.#write();
    this.#enqueue(NO_GROUP, []);
    await this.#write();
  }

  /** Removes the blocks that begin at or before `position`. */
  async purge(position: number): Promise<void> {
    this.#lastPurged = position;
    await this.#store.purge(logId(STORE_TERM, position));
    // The purge must not be the store's last write, which a restart may discard. If a purge has deleted segment file 3
    // and is then discarded, the store looks for that file in vain.
    await this.seal();
  }

  /**
   * Resolves with the content of a block.
   * @throws CorruptionError if the block is missing or corrupt
   */
  async read(group: GroupId, block: BlockRef): Promise<Uint8Array> {
    const [entry] = this.has(block.position) ? await this.#store.read(block.position, block.position + 1, 1) : [];
    return contentOf(entry, group, block);
  }

  /**
   * @throws CorruptionError if the block is missing or corrupt, or holds different entries than the extent describes
   */
  async readExtent(group: GroupId, extent: Extent): Promise<readonly Entry[]> {
    const content = await this.read(group, extent);
    const entries: Entry[] = [];
    let index = extent.firstIndex;
    let offset = 0;
    while (index <= extent.last.index) {
      const { entry, nextOffset } = decodeRecord(content, offset);
      const isLast = lastIndexOf(entry) >= extent.last.index;
      const hasWrongEnd = isLast && !isSameLogId(lastLogIdOf(entry), extent.last);
      if (entry.logId.index !== index || hasWrongEnd) {
        throw new CorruptionError(`the archive has another entry in place of entry ${index} of group ${group}`);
      }
      entries.push(entry);
      index += entry.count;
      offset = nextOffset;
    }
    return entries;
  }

  /** Reads blocks that are sorted by position, with few reads. The content of a corrupt block is `null`. */
  async *readAll(blocks: readonly GroupBlock[]): AsyncGenerator<readonly [GroupBlock, Uint8Array | null], void> {
    const end = (blocks.at(-1)?.position ?? 0) + 1;
    let prefetched = new Map<number, Entry>();
    for (const block of blocks) {
      const { group, position } = block;
      if (!prefetched.has(position)) {
        const entries = await this.#store.read(position, end, TRANSFER_BYTES).catch(nullIfCorrupt);
        prefetched = new Map(entries?.map((entry) => [entry.logId.index, entry]));
      }
      // If the bulk read failed, this block is read on its own, because the corruption may be in a different block.
      const read = async (): Promise<Uint8Array> =>
        prefetched.has(position) ? contentOf(prefetched.get(position), group, block) : await this.read(group, block);
      yield [block, await read().catch(nullIfCorrupt)];
    }
  }

  #enqueue(group: GroupId, parts: readonly Uint8Array[]): BlockRef {
    const sizeBytes = parts.reduce((sum, { length }) => sum + length, 0);
    const payload = allocatePayload(BLOCK_HEADER_BYTES + sizeBytes);
    payload[0] = FORMAT_VERSION;
    putCounter(payload, 1, group);
    let at = BLOCK_HEADER_BYTES;
    for (const part of parts) {
      payload.set(part, at);
      at += part.length;
    }
    const position = this.#last + 1;
    const count = positionCountOf(sizeBytes);
    this.#unwritten.push(normalEntry(logId(STORE_TERM, position), 0, payload, count));
    this.#unwrittenBytes += payload.length;
    this.#last += count;
    return { position, sizeBytes };
  }

  async #write(): Promise<void> {
    const entries = this.#unwritten;
    this.#unwritten = [];
    this.#unwrittenBytes = 0;
    await this.#store.append(entries);
  }
}

/** For `catch`: turns a `CorruptionError` into `null`, and rethrows any other error. */
export function nullIfCorrupt(error: unknown): null {
  if (error instanceof CorruptionError) {
    return null;
  }
  throw error;
}

function contentOf(entry: Entry | undefined, group: GroupId, { position, sizeBytes }: BlockRef): Uint8Array {
  if (entry?.logId.index !== position) {
    throw new CorruptionError(`the archive has lost data of group ${group}: replace this replica`);
  }
  const reader = new ByteReader(entry.payload, corruptionErrorIn(`block ${position} of the archive`));
  const version = reader.u8();
  rejectNewerFormat('the archive of the groups', version, FORMAT_VERSION);
  const storedGroup = version === FORMAT_VERSION ? reader.counter() : null;
  if (storedGroup !== group || reader.remaining !== sizeBytes) {
    throw reader.problem(`it is not the expected block of group ${group}: replace this replica`);
  }
  return reader.raw(sizeBytes);
}
