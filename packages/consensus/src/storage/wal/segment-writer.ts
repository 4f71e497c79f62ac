/** Appends batches, and begins a new segment when one is full. */
import { join } from 'node:path';
import type { LogId } from '../../core/ids.ts';
import type { FileSystem, OpenFile } from '../../ports/file-system.ts';
import { BATCH_HEAD_BYTES, BatchBuffer, batchBytes } from './log-batch.ts';
import { SpareSegments } from './preallocated-segments.ts';
import { encodeSuccessor, putSegmentHeader, SEGMENT_HEADER_BYTES, SUCCESSOR_AT } from './segment-header.ts';
import { NEXT_NAME, SPARE_NAME, segmentName } from './segment-names.ts';

/** The largest segment is this many times the size of the first. */
const FIRST_SHARE = 32;

/** When the log takes so many segments, the next one is larger by this factor. */
const OUTGROWN_COUNT = 3;
const GROWTH = 2;

/** No segment is smaller: a page of memory. */
export const SEGMENT_BYTES_MIN = 4096;

/** Kept free in every segment: the mark that the store was closed must always fit. */
const CLOSING_BYTES = 64;

/** A segment that is being written. */
export interface CurrentSegment {
  readonly number: number;
  /** `null` when it is gone: nothing can be written to it, but the next one can be begun. */
  readonly file: OpenFile | null;
  readonly sizeBytes: number;
  /** The checksum of its header. */
  readonly crc: number;
}

/** Where the next batch goes. */
export interface LogEnd {
  readonly offset: number;
  readonly batchNumber: number;
}

export interface SegmentWriterParts {
  readonly fileSystem: FileSystem;
  readonly directory: string;
  /** The size of the largest segments. */
  readonly segmentBytes: number;
}

/** One call at a time. After one failed nothing may be written any more. */
export class SegmentWriter {
  readonly #parts: SegmentWriterParts;
  readonly #buffer = new BatchBuffer();
  readonly #spares: SpareSegments;
  #current: CurrentSegment | null = null;
  /** The oldest segment that is needed. */
  #firstNumber = 1;
  #offset = 0;
  #batchNumber = 1;

  constructor(parts: SegmentWriterParts) {
    this.#parts = parts;
    const { fileSystem, directory, segmentBytes } = parts;
    this.#spares = new SpareSegments({ fileSystem, path: join(directory, SPARE_NAME), keptBytesMax: segmentBytes });
  }

  /** The number of the segment that is being written; 0 before the first one. */
  get number(): number {
    return this.#current?.number ?? 0;
  }

  /** The number of the last batch that is durable. */
  get lastBatchNumber(): number {
    return this.#batchNumber - 1;
  }

  /** Goes on where the log ends. `firstNumber`: the oldest segment that is needed. */
  resume(segment: CurrentSegment, { offset, batchNumber }: LogEnd, firstNumber: number): void {
    this.#current = segment;
    this.#firstNumber = firstNumber;
    this.#offset = offset;
    this.#batchNumber = batchNumber;
  }

  /** False if the segment that is being written was removed or replaced. */
  async isInPlace(): Promise<boolean> {
    const current = this.#current;
    const isAt = await current?.file?.isAt?.(join(this.#parts.directory, segmentName(current.number)));
    // A segment that was completed during the check may already have been recycled.
    return isAt !== false || current !== this.#current;
  }

  hasRoomFor(frames: readonly Uint8Array[]): boolean {
    const { sizeBytes = 0 } = this.#current ?? {};
    return this.#offset + batchBytes(frames) + CLOSING_BYTES <= sizeBytes;
  }

  /**
   * Writes a batch for which there is room. Durable when it resolves, with the position of the first frame.
   * @param upTo The LogId for the end marker.
   */
  async write(frames: readonly Uint8Array[], upTo: LogId): Promise<number> {
    const segment = this.#current;
    if (segment === null || segment.file === null) {
      throw new Error('a segment must be begun before anything is written');
    }
    const bytes = this.#buffer.assemble(frames, { number: this.#batchNumber, upTo }, segment.crc);
    await segment.file.write(this.#offset, bytes);
    const framesAt = this.#offset + BATCH_HEAD_BYTES;
    this.#advance(bytes.byteLength, segment);
    return framesAt;
  }

  /**
   * Begins the next segment with `frames`, which say all that is known of the log. There will be room for `nextBytes`
   * more.
   *
   * It is named only when complete, and only then linked from its predecessor. A missing segment is thus noticed, but
   * an unfinished one is not taken for damage.
   */
  async begin(
    frames: readonly Uint8Array[],
    { storeCrc, nextBytes, upTo }: { readonly storeCrc: number; readonly nextBytes: number; readonly upTo: LogId },
  ): Promise<void> {
    const { fileSystem, directory } = this.#parts;
    const before = this.#current;
    const number = this.number + 1;
    const path = join(directory, NEXT_NAME);
    const sizeBytesMin = SEGMENT_HEADER_BYTES + batchBytes(frames) + nextBytes + CLOSING_BYTES;
    const wanted = { sizeBytesMin, sizeBytes: this.#nextSize(), isAwaited: nextBytes > 0 };
    const sizeBytes = await this.#spares.take(path, wanted);
    const file = await fileSystem.openForDurableWriting(path);
    const header = { number, storeCrc, firstBatch: this.#batchNumber };
    let crc = 0;
    const putHeader = (lead: Uint8Array): number => {
      crc = putSegmentHeader(lead, header);
      return crc;
    };
    const bytes = this.#buffer.assemble(frames, { number: this.#batchNumber, upTo }, putHeader, SEGMENT_HEADER_BYTES);
    await file.write(0, bytes);
    await fileSystem.rename(path, join(directory, segmentName(number)));
    await fileSystem.syncDirectory(directory);
    await before?.file?.write(SUCCESSOR_AT, encodeSuccessor(number));
    await before?.file?.close();
    this.#offset = 0;
    this.#current = { number, file, sizeBytes, crc };
    this.#advance(bytes.byteLength, this.#current);
  }

  /** Adopts the spare file of an earlier process, which may be incomplete. */
  async adoptSpare(): Promise<void> {
    await this.#offer(SPARE_NAME);
  }

  /** Recycles an empty segment. */
  async drop(number: number): Promise<void> {
    this.#firstNumber = Math.max(this.#firstNumber, number + 1);
    await this.#offer(segmentName(number));
  }

  async close(): Promise<void> {
    await this.#spares.settled();
    await this.#current?.file?.close();
  }

  /** The next batch overwrites the end marker. */
  #advance(writtenBytes: number, { sizeBytes }: CurrentSegment): void {
    const isEarly = this.#offset < sizeBytes / 2;
    this.#offset += writtenBytes - BATCH_HEAD_BYTES;
    this.#batchNumber += 1;
    if (isEarly && this.#offset >= sizeBytes / 2) {
      this.#spares.prepare(this.#nextSize());
    }
  }

  async #offer(name: string): Promise<void> {
    const { directory, segmentBytes } = this.#parts;
    await this.#spares.offer(join(directory, name), Math.min(this.#current?.sizeBytes ?? 0, segmentBytes));
  }

  #nextSize(): number {
    const { segmentBytes } = this.#parts;
    const { sizeBytes } = this.#current ?? { sizeBytes: 0 };
    const isOutgrown = this.number - this.#firstNumber + 1 >= OUTGROWN_COUNT;
    const wantedBytes = isOutgrown ? GROWTH * sizeBytes : sizeBytes;
    return Math.min(segmentBytes, Math.max(wantedBytes, Math.ceil(segmentBytes / FIRST_SHARE), SEGMENT_BYTES_MIN));
  }
}
