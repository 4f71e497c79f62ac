/**
 * A small file next to the segments that records the number of the last batch and a second copy of the hard state.
 *
 * The batch number reveals a batch that the disk acknowledged and then dropped. The log alone would look intact,
 * because it would still end with the previous batch's end marker. The copy of the hard state preserves the term and
 * the vote if the last batch is corrupt. The batch number is written lazily, so appends do not wait for it. A new hard
 * state is written here before it is acknowledged.
 *
 * ```text
 *    0  CRC-32 of bytes 4 to 63, seeded with the CRC-32 of the store name : u32
 *    4  format version : u8
 *    5  number of the last batch : u64
 *   13  hard state, then zeros
 * ```
 */
import { join } from 'node:path';
import { crcIn } from '../../../base/crc.ts';
import type { FileSystem, OpenFile } from '../../../base/ports/file-system.ts';
import { ByteReader, ByteWriter, corruptionErrorIn, putU32 } from '../../../codec/bytes.ts';
import { rejectNewerFormat } from '../../../codec/format-version.ts';
import { readHardState, writeHardState } from '../../../codec/store-bytes.ts';
import type { HardState } from '../../../core/hard-state.ts';
import { FRAME_VERSION } from './log-format.ts';

export const HIGH_WATER_NAME = 'high-water';
export const HIGH_WATER_BYTES = 64;

export interface HighWaterMark {
  readonly batchNumber: number;
  /** The hard state after the batch with `batchNumber`. */
  readonly hardState: HardState;
}

/** Returns `null` if the bytes are corrupt, or belong to another store. @throws StorageError for a newer format */
export function decodeHighWaterMark(bytes: Uint8Array, storeCrc: number): HighWaterMark | null {
  const reader = new ByteReader(bytes, corruptionErrorIn('high-water mark'));
  if (bytes.byteLength !== HIGH_WATER_BYTES) {
    return null;
  }
  const expectedCrc = reader.u32();
  if (expectedCrc !== crcIn(bytes, 4, HIGH_WATER_BYTES, storeCrc)) {
    return null;
  }
  const version = reader.u8();
  rejectNewerFormat(`the file ${HIGH_WATER_NAME} of the log`, version, FRAME_VERSION);
  return version === FRAME_VERSION ? { batchNumber: reader.counter(), hardState: readHardState(reader) } : null;
}

export class HighWaterFile {
  readonly #file: OpenFile;
  readonly #storeCrc: number;
  #batchNumber: number | null = null;
  #writing: Promise<void> = Promise.resolve();

  private constructor(file: OpenFile, storeCrc: number) {
    this.#file = file;
    this.#storeCrc = storeCrc;
  }

  /** Opens the file, or creates it if `isMissing`. */
  static async open(
    { fileSystem, directory }: { readonly fileSystem: FileSystem; readonly directory: string },
    { storeCrc, isMissing }: { readonly storeCrc: number; readonly isMissing: boolean },
  ): Promise<HighWaterFile> {
    const path = join(directory, HIGH_WATER_NAME);
    if (isMissing) {
      const created = await fileSystem.openForWriting(path);
      await created.close();
      await fileSystem.syncDirectory(directory);
    }
    return new HighWaterFile(await fileSystem.openForDurableWriting(path), storeCrc);
  }

  /** Resolves when the mark is durable. Writes take effect in call order; after one has failed, all later ones fail. */
  save({ batchNumber, hardState }: HighWaterMark): Promise<void> {
    const writer = new ByteWriter(HIGH_WATER_BYTES);
    writer.u32(0);
    writer.u8(FRAME_VERSION);
    writer.counter(batchNumber);
    writeHardState(writer, hardState);
    const bytes = new Uint8Array(HIGH_WATER_BYTES);
    bytes.set(writer.finish());
    putU32(bytes, 0, crcIn(bytes, 4, HIGH_WATER_BYTES, this.#storeCrc));
    this.#batchNumber = batchNumber;
    this.#writing = this.#writing.then(() => this.#file.write(0, bytes));
    return this.#writing;
  }

  /** Like `save`, but writes nothing if the batch number is unchanged. */
  advance(mark: HighWaterMark): Promise<void> {
    return mark.batchNumber === this.#batchNumber ? this.#writing : this.save(mark);
  }

  async close(): Promise<void> {
    // The caller of a failed write already has the error.
    await Promise.allSettled([this.#writing]);
    await this.#file.close();
  }
}
