/** Appends batches, and begins a new segment when one is full. */
import { join } from 'node:path';
import type { LogId } from '../../core/ids.ts';
import type { FileSystem, OpenFile } from '../../ports/file-system.ts';
import { isMissing } from '../file-io.ts';
import {
  BATCH_HEADER_BYTES,
  BatchBuffer,
  batchBytes,
  encodeSuccessor,
  NEXT_NAME,
  PREALLOCATED_NAME,
  putSegmentHeader,
  SEGMENT_HEADER_BYTES,
  SUCCESSOR_AT,
  segmentName,
} from './log-format.ts';

/** The largest segment is this many times the size of the first. */
const FIRST_SEGMENT_DIVISOR = 32;

/** When the log takes so many segments, the next one is larger by this factor. */
const OUTGROWN_COUNT = 3;
const GROWTH = 2;

/** No segment is smaller: a page of memory. */
export const SEGMENT_BYTES_MIN = 4096;

/** Kept free in every segment: the mark that the store was closed must always fit. */
const CLOSING_BYTES = 64;

/** A segment that is being written. */
interface CurrentSegment {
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

export interface SegmentWriterDeps {
  readonly fileSystem: FileSystem;
  readonly directory: string;
  /** The size of the largest segments. */
  readonly segmentBytes: number;
}

/** One call at a time. After one failed nothing may be written any more. */
export class SegmentWriter {
  readonly #deps: SegmentWriterDeps;
  readonly #buffer = new BatchBuffer();
  readonly #preallocated: PreallocatedSegments;
  #current: CurrentSegment | null = null;
  /** The oldest segment that is needed. */
  #firstNumber = 1;
  #offset = 0;
  #batchNumber = 1;

  constructor(deps: SegmentWriterDeps) {
    this.#deps = deps;
    const { fileSystem, directory, segmentBytes } = deps;
    this.#preallocated = new PreallocatedSegments({
      fileSystem,
      path: join(directory, PREALLOCATED_NAME),
      recycledBytesMax: segmentBytes,
    });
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
  async isCurrentFilePresent(): Promise<boolean> {
    const current = this.#current;
    const isAt = await current?.file?.isAt?.(join(this.#deps.directory, segmentName(current.number)));
    // A segment that was completed during the check may already have been recycled.
    return isAt !== false || current !== this.#current;
  }

  hasSpaceFor(frames: readonly Uint8Array[]): boolean {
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
    const framesAt = this.#offset + BATCH_HEADER_BYTES;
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
    const { fileSystem, directory } = this.#deps;
    const before = this.#current;
    const number = this.number + 1;
    const path = join(directory, NEXT_NAME);
    const sizeBytesMin = SEGMENT_HEADER_BYTES + batchBytes(frames) + nextBytes + CLOSING_BYTES;
    const wanted = { sizeBytesMin, sizeBytes: this.#nextSize(), isAwaited: nextBytes > 0 };
    const sizeBytes = await this.#preallocated.take(path, wanted);
    const file = await fileSystem.openForDurableWriting(path);
    const header = { number, storeCrc, firstBatch: this.#batchNumber };
    let crc = 0;
    const putHeader = (prefix: Uint8Array): number => {
      crc = putSegmentHeader(prefix, header);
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
  async adoptPreallocated(): Promise<void> {
    await this.#offer(PREALLOCATED_NAME);
  }

  /** Recycles an empty segment. */
  async drop(number: number): Promise<void> {
    this.#firstNumber = Math.max(this.#firstNumber, number + 1);
    await this.#offer(segmentName(number));
  }

  async close(): Promise<void> {
    await this.#preallocated.settled();
    await this.#current?.file?.close();
  }

  /** The next batch overwrites the end marker. */
  #advance(writtenBytes: number, { sizeBytes }: CurrentSegment): void {
    const isEarly = this.#offset < sizeBytes / 2;
    this.#offset += writtenBytes - BATCH_HEADER_BYTES;
    this.#batchNumber += 1;
    if (isEarly && this.#offset >= sizeBytes / 2) {
      this.#preallocated.prepare(this.#nextSize());
    }
  }

  async #offer(name: string): Promise<void> {
    const { directory, segmentBytes } = this.#deps;
    await this.#preallocated.offer(join(directory, name), Math.min(this.#current?.sizeBytes ?? 0, segmentBytes));
  }

  #nextSize(): number {
    const { segmentBytes } = this.#deps;
    const { sizeBytes } = this.#current ?? { sizeBytes: 0 };
    const isOutgrown = this.number - this.#firstNumber + 1 >= OUTGROWN_COUNT;
    const wantedBytes = isOutgrown ? GROWTH * sizeBytes : sizeBytes;
    return Math.min(
      segmentBytes,
      Math.max(wantedBytes, Math.ceil(segmentBytes / FIRST_SEGMENT_DIVISOR), SEGMENT_BYTES_MIN),
    );
  }
}

/** Other writes to the same disk wait for one of these steps at most. */
const SYNC_BYTES: number = 1024 * 1024;

/**
 * Linux caches each write as one piece, and walks all of it on later writes: with pieces of 1 MiB, writing 300 bytes
 * took a quarter more CPU.
 */
const STEP_BYTES: number = 256 * 1024;

/** Each step takes a turn of the event loop. On a busy node, the log would wait for seconds for small ones. */
const AWAITED_STEP_BYTES: number = 4 * 1024 * 1024;

/**
 * A purge frees several segments at once, all needed before the next purge. With fewer spares, new files would
 * constantly be zeroed, and the disk would write everything twice.
 */
export const PREALLOCATED_SEGMENTS_MAX = 3;

interface PreallocatedSegmentsDeps {
  readonly fileSystem: FileSystem;
  /** Where a new one is made. */
  readonly path: string;
  /** Larger files are not kept. */
  readonly recycledBytesMax: number;
}

interface PreallocatedFile {
  readonly path: string;
  readonly sizeBytes: number;
}

interface FileRequest {
  readonly sizeBytesMin: number;
  /** The size of one that must be made first. */
  readonly sizeBytes: number;
  /** Do writes wait for it? */
  readonly isAwaited: boolean;
}

/** Operations run in call order. */
class PreallocatedSegments {
  readonly #deps: PreallocatedSegmentsDeps;
  #files: PreallocatedFile[] = [];
  /**
   * If log writes are waiting for the file, its zeros are not synced: the space is reserved, and each write syncs its
   * own part. That slows those writes a little, but far less than syncing a whole file.
   */
  #isAwaited = false;
  #last: Promise<unknown> = Promise.resolve();

  constructor(deps: PreallocatedSegmentsDeps) {
    this.#deps = deps;
  }

  /** Ensures in the background that a spare of at least this size exists. If that fails, `take` tries again. */
  prepare(sizeBytes: number): void {
    this.#inOrder(async () => {
      const outgrown = this.#files.filter((file) => file.sizeBytes < sizeBytes);
      this.#files = this.#files.filter((file) => file.sizeBytes >= sizeBytes);
      for (const { path } of outgrown) {
        await this.#deps.fileSystem.remove(path);
      }
      if (this.#files.length === 0) {
        const file = await this.#make(sizeBytes);
        this.#files.push(file);
      }
    }).catch(() => undefined);
  }

  /** Renames a spare file for the caller, and resolves with its size. */
  take(newPath: string, { sizeBytesMin, sizeBytes, isAwaited }: FileRequest): Promise<number> {
    this.#isAwaited = isAwaited;
    return this.#inOrder(async () => {
      for (;;) {
        const file = this.#takeLargeEnough(sizeBytesMin) ?? (await this.#make(Math.max(sizeBytes, sizeBytesMin)));
        try {
          await this.#deps.fileSystem.rename(file.path, newPath);
          return file.sizeBytes;
        } catch (error) {
          // Somebody may have deleted it to free space.
          if (!isMissing(error)) {
            throw error;
          }
        }
      }
    }).finally(() => {
      this.#isAwaited = false;
    });
  }

  /** Keeps an unneeded file as a spare, or removes it if it has the wrong size or there are enough. */
  offer(path: string, sizeBytesMin: number): Promise<void> {
    const { fileSystem, recycledBytesMax } = this.#deps;
    return this.#inOrder(async () => {
      const sizeBytes = await this.#sizeOf(path);
      if (
        sizeBytes >= sizeBytesMin &&
        sizeBytes <= recycledBytesMax &&
        this.#files.length < PREALLOCATED_SEGMENTS_MAX
      ) {
        this.#files.push({ path, sizeBytes });
      } else {
        await fileSystem.remove(path);
      }
    });
  }

  /** Resolves when nothing is under way any more. */
  async settled(): Promise<void> {
    await this.#last.catch(() => undefined);
  }

  #takeLargeEnough(sizeBytesMin: number): PreallocatedFile | undefined {
    const position = this.#files.findIndex(({ sizeBytes }) => sizeBytes >= sizeBytesMin);
    return position === -1 ? undefined : this.#files.splice(position, 1)[0];
  }

  async #make(sizeBytes: number): Promise<PreallocatedFile> {
    const { fileSystem, path } = this.#deps;
    this.#files = this.#files.filter((file) => file.path !== path);
    await fileSystem.remove(path);
    const file = await fileSystem.openForWriting(path);
    try {
      const zeros = new Uint8Array(Math.min(AWAITED_STEP_BYTES, sizeBytes));
      for (let done = 0; done < sizeBytes; ) {
        const step = zeros.subarray(0, Math.min(this.#isAwaited ? AWAITED_STEP_BYTES : STEP_BYTES, sizeBytes - done));
        await file.write(done, step);
        done += step.byteLength;
        if (!this.#isAwaited && done % SYNC_BYTES === 0) {
          await file.sync();
        }
      }
      if (!this.#isAwaited) {
        await file.sync();
      }
    } catch (error) {
      // On a full disk others need the room.
      await fileSystem.remove(path).catch(() => undefined);
      throw error;
    } finally {
      await file.close();
    }
    return { path, sizeBytes };
  }

  async #sizeOf(path: string): Promise<number> {
    const file = await this.#deps.fileSystem.openForReading(path);
    try {
      return await file.sizeBytes();
    } finally {
      await file.close();
    }
  }

  #inOrder<T>(work: () => Promise<T>): Promise<T> {
    const done = this.#last.then(work, work);
    this.#last = done;
    return done;
  }
}
