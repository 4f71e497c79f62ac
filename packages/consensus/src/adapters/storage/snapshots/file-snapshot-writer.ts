/** Writes a snapshot file block by block, and resumes one that was interrupted. */

import { crcOf } from '../../../base/crc.ts';
import { SnapshotError } from '../../../base/errors.ts';
import type { FileSystem, OpenFile } from '../../../base/ports/file-system.ts';
import type { SnapshotReader, SnapshotWriter, StoredSnapshot } from '../../../base/ports/snapshot-store.ts';
import {
  BLOCK_HEADER_BYTES,
  type BlockSource,
  blockStart,
  blocksEnd,
  encodeTrailer,
  type FileHeader,
  readBlocks,
  writeBlockHeader,
} from './snapshot-file.ts';

/** The part of the store that a writer needs. */
export interface WriterStore {
  /** Runs `run` after all earlier operations of the store have finished. */
  exclusive<T>(run: () => Promise<T>): Promise<T>;
  isCurrent(): boolean;
  /** Removes the unfinished file. */
  discard(): Promise<void>;
  /** Makes the file the newest snapshot, and returns a reader for it. */
  publish(): Promise<SnapshotReader>;
}

export class FileSnapshotWriter implements SnapshotWriter {
  readonly #unfinished: UnfinishedSnapshot;
  readonly #store: WriterStore;
  /**
   * The reader of the published snapshot, or `null` before `publish`. It pins the file, so that `chunks` can still read
   * it.
   */
  #reader: SnapshotReader | null = null;
  #isDone = false;
  #failure: { readonly error: unknown } | null = null;

  constructor(unfinished: UnfinishedSnapshot, store: WriterStore) {
    this.#unfinished = unfinished;
    this.#store = store;
  }

  get offsetBytes(): number {
    return this.#unfinished.offsetBytes;
  }

  get checksum(): number {
    return this.#unfinished.checksum;
  }

  /** @throws StorageError if the write fails. The file is then removed, and all later calls fail. */
  write(chunk: Uint8Array): Promise<void> {
    return this.#whileCurrent('write', () => this.#unfinished.append(chunk));
  }

  async *chunks(): AsyncGenerator<Uint8Array, void> {
    if (this.#reader !== null) {
      yield* this.#reader.chunks(0);
      return;
    }
    await this.#whileCurrent('chunks', () => this.#unfinished.flush());
    for await (const chunk of readBlocks(this.#unfinished.source, 0)) {
      this.#checkCurrent('chunks');
      yield chunk;
    }
  }

  /** @throws StorageError if any step fails. Nothing is published then, and the file is removed. */
  async publish(): Promise<StoredSnapshot> {
    const reader = await this.#whileCurrent('publish', () => this.#store.publish());
    this.#reader = reader;
    return reader.snapshot;
  }

  async close({ keep }: { readonly keep: boolean }): Promise<void> {
    await this.#store.exclusive(async () => {
      if (this.#failure === null && this.#isWriting) {
        await this.#flushOrDiscard(keep);
      }
      this.#isDone = true;
      await this.#reader?.close();
    });
  }

  /**
   * With `keep`, flushes the file so that a later writer can resume it. Without `keep`, or if the flush fails, discards
   * the file, which is safe because resuming is optional.
   */
  async #flushOrDiscard(keep: boolean): Promise<void> {
    if (!keep) {
      await this.#store.discard();
      return;
    }
    try {
      await this.#unfinished.flush();
    } catch {
      await this.#store.discard();
    }
  }

  #whileCurrent<T>(action: string, run: () => Promise<T>): Promise<T> {
    return this.#store.exclusive(async () => {
      this.#checkCurrent(action);
      try {
        return await run();
      } catch (error) {
        this.#failure = { error };
        await this.#store.discard();
        throw error;
      }
    });
  }

  /** True until this writer is closed or replaced, or has published its snapshot. */
  get #isWriting(): boolean {
    return !this.#isDone && this.#reader === null && this.#store.isCurrent();
  }

  /** Rejects a writer that was replaced, because its successor may have resumed the same file. */
  #checkCurrent(action: string): void {
    if (this.#failure !== null) {
      throw this.#failure.error;
    }
    if (!this.#isWriting) {
      const { id } = this.#unfinished.info.header.meta;
      throw new SnapshotError(`${action}: snapshot ${id} is no longer being written here`);
    }
  }
}

/** The file is synced after this many bytes, so that a log write on the same disk never waits behind gigabytes. */
export const SYNC_EVERY_BYTES: number = 32 * 1024 * 1024;

export interface UnfinishedFileInfo {
  readonly path: string;
  readonly sequence: number;
  readonly header: FileHeader;
}

/**
 * A snapshot file that is being written. Buffers one block and writes it when it is full. Calls must not overlap, and
 * the object must be discarded after a call has failed.
 */
export class UnfinishedSnapshot {
  readonly info: UnfinishedFileInfo;
  readonly file: OpenFile;
  readonly #fileSystem: FileSystem;
  /** The header and payload of the block that is being filled. */
  readonly #block: Uint8Array;
  #offsetBytes = 0;
  #checksum = 0;
  #unsyncedBytes = 0;

  private constructor(fileSystem: FileSystem, info: UnfinishedFileInfo, file: OpenFile) {
    this.#fileSystem = fileSystem;
    this.info = info;
    this.file = file;
    this.#block = new Uint8Array(BLOCK_HEADER_BYTES + info.header.blockBytes);
  }

  static async create(fileSystem: FileSystem, info: UnfinishedFileInfo): Promise<UnfinishedSnapshot> {
    const unfinished = new UnfinishedSnapshot(fileSystem, info, await fileSystem.openForWriting(info.path));
    try {
      await unfinished.file.truncate(0);
      await unfinished.file.write(0, info.header.bytes);
      return unfinished;
    } catch (error) {
      await unfinished.discard();
      throw error;
    }
  }

  get offsetBytes(): number {
    return this.#offsetBytes;
  }

  /** The CRC-32 of the payload so far. */
  get checksum(): number {
    return this.#checksum;
  }

  /** A source for reading the payload so far. Call `flush` first. */
  get source(): BlockSource {
    return { path: this.info.path, file: this.file, header: this.info.header, sizeBytes: this.#offsetBytes };
  }

  /** Copies `chunk`, so the caller may reuse it afterwards. */
  async append(chunk: Uint8Array): Promise<void> {
    let start = 0;
    while (start < chunk.byteLength) {
      const freeBytes = this.info.header.blockBytes - this.#fill;
      const slice = chunk.subarray(start, start + freeBytes);
      this.#block.set(slice, BLOCK_HEADER_BYTES + this.#fill);
      this.#checksum = crcOf([slice], this.#checksum);
      this.#offsetBytes += slice.byteLength;
      start += slice.byteLength;
      const isBlockComplete = this.#fill === 0;
      if (isBlockComplete) {
        await this.#writeBlock(this.info.header.blockBytes);
      }
    }
  }

  /** Writes the partial block. It is rewritten when more bytes arrive. */
  async flush(): Promise<void> {
    if (this.#fill > 0) {
      await this.#writeBlock(this.#fill);
    }
  }

  /** Completes the file and makes its content durable. */
  async finish(): Promise<StoredSnapshot> {
    const { header } = this.info;
    const end = { sizeBytes: this.#offsetBytes, checksum: this.#checksum };
    await this.flush();
    await this.file.write(blocksEnd(header, end.sizeBytes), encodeTrailer(end, header));
    await this.file.sync();
    return { meta: header.meta, codecId: header.codecId, ...end };
  }

  /** Closes and removes the file. Failures are ignored, because the store cleans up unfinished files later. */
  async discard(): Promise<void> {
    await this.file.close().catch(() => {});
    await this.#fileSystem.remove(this.info.path).catch(() => {});
  }

  /** The number of payload bytes in the partial block. */
  get #fill(): number {
    return this.#offsetBytes % this.info.header.blockBytes;
  }

  async #writeBlock(length: number): Promise<void> {
    const { header } = this.info;
    const offset = this.#offsetBytes - length;
    const block = this.#block.subarray(0, BLOCK_HEADER_BYTES + length);
    writeBlockHeader(block, header, offset);
    await this.file.write(blockStart(header, offset / header.blockBytes), block);
    this.#unsyncedBytes += block.byteLength;
    if (this.#unsyncedBytes < SYNC_EVERY_BYTES) {
      return;
    }
    await this.file.sync();
    this.#unsyncedBytes = 0;
  }
}
