/** Log recovery: reads the segment files, rebuilds the log's metadata, and finds the end of the log. */
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { CORRUPTION_HINT, CorruptionError } from '../../../base/errors.ts';
import type { FileSystem } from '../../../base/ports/file-system.ts';
import type { StoreIdentity } from '../../../base/ports/log-store.ts';
import { storeName } from '../../../base/storage/store-identity.ts';
import { withLossMark } from '../../../core/hard-state.ts';
import { compareLogIds } from '../../../core/ids.ts';
import type { RangeSize } from '../../../core/log/log-sizes.ts';
import { isMissing } from '../../system/file-io.ts';
import { decodeHighWaterMark, HIGH_WATER_BYTES, HIGH_WATER_NAME, type HighWaterMark } from './high-water-mark.ts';
import {
  BATCH_HEADER_BYTES,
  batchAt,
  batchesFrom,
  decodeChange,
  endMarkerAt,
  FrameCursor,
  findBatch,
  type ParsedBatch,
  type ParsedSegmentHeader,
  PREALLOCATED_NAME,
  readSegmentHeader,
  SEGMENT_HEADER_BYTES,
  segmentName,
  segmentNumbers,
  storeCrcOf,
} from './log-format.ts';
import type { LogPositions } from './log-image.ts';
import { LogImage } from './log-image.ts';
import type { LogEnd } from './segment-writer.ts';

export interface RecoveredLog {
  /**
   * The metadata of the log. If acknowledged entries may have been lost, its hard state records that in a *loss mark*,
   * which restricts the node's vote.
   */
  readonly image: LogImage;
  /** The node and cluster that own the log. */
  readonly identity: StoreIdentity;
  /** The segment in which the log ends. */
  readonly segment: { readonly number: number; readonly sizeBytes: number; readonly crc: number };
  readonly end: LogEnd;
  /** The approximate sizes of consecutive ranges of the log's entries. See `LogStoreState.sizes`. */
  readonly sizes: readonly RangeSize[];
  /** The last intact batch, or `null` if that is the first batch of the segment. */
  readonly lastBatch: { readonly offset: number; readonly bytes: Uint8Array } | null;
  /** A description of the evidence that writes after `end` may have been lost, or `null` if there is none. */
  readonly loss: string | null;
  /** The last batch number and hard state from the high-water file, or `null` if that file is missing or corrupt. */
  readonly highWater: HighWaterMark | null;
  /** True if the segment before the last one still exists. */
  readonly hasPredecessor: boolean;
  /** The numbers of the segments that precede the first live entry. */
  readonly unneeded: readonly number[];
  /** True if a preallocated segment file exists. */
  readonly hasPreallocated: boolean;
}

/** Replays the last segment, and checks the headers of the earlier ones. */
export class LogRecovery {
  readonly #fileSystem: FileSystem;
  readonly #directory: string;

  constructor(fileSystem: FileSystem, directory: string) {
    this.#fileSystem = fileSystem;
    this.#directory = directory;
  }

  /**
   * Recovers the log without modifying any file. Resolves with `null` if there is no log.
   * @throws CorruptionError if data that may have been acknowledged is corrupt or missing, other than at the end of the
   * log
   */
  async recover(): Promise<RecoveredLog | null> {
    const names = await this.#fileSystem.list(this.#directory);
    const numbers = segmentNumbers(names);
    const last = numbers.at(-1);
    if (last === undefined) {
      return null;
    }
    // Read the high-water mark before the segment. On a running node, the mark could otherwise be newer than the
    // segment's content, which would look like a lost write.
    const mark = names.includes(HIGH_WATER_NAME) ? await this.#read(HIGH_WATER_NAME, HIGH_WATER_BYTES) : null;
    const { bytes } = await this.#read(segmentName(last), Number.POSITIVE_INFINITY);
    const header = this.#header(last, bytes);
    const highWater = mark && decodeHighWaterMark(mark.bytes, header.storeCrc);
    const { image, end, lastBatch } = this.#replay(last, header, bytes);
    const { identity } = image;
    if (identity === null) {
      throw this.#corrupt(last, 'the segment has no identity record');
    }
    const firstNeeded = image.positions.all[0]?.segment ?? last;
    const unneeded = numbers.filter((number) => number < firstNeeded);
    await this.#checkUnneeded(unneeded, header, identity);
    const fileBytes = await this.#checkOlder(numbers, header, { positions: image.positions, identity });
    if (header.successor !== null) {
      throw this.#missing(header.successor, 'it contained the end of the log');
    }
    return {
      image,
      identity,
      segment: { number: last, sizeBytes: bytes.byteLength, crc: header.crc },
      end,
      sizes: rangeSizes(image, (segment) => fileBytes.get(segment) ?? end.offset),
      lastBatch,
      loss: this.#markLoss(image, { header, bytes, end, highWater }),
      highWater,
      hasPredecessor: numbers.includes(last - 1),
      unneeded,
      hasPreallocated: names.includes(PREALLOCATED_NAME),
    };
  }

  /**
   * Looks for evidence that writes after the last valid batch were lost: a missing end marker, or a high-water mark
   * that names a later batch. Returns a description of the evidence, or `null`. Also adds a loss mark to the image's
   * hard state, unless the lost batch is known not to have extended the log.
   */
  #markLoss(
    image: LogImage,
    found: { header: ParsedSegmentHeader; bytes: Buffer; end: LogEnd; highWater: HighWaterMark | null },
  ): string | null {
    const { header, bytes, end, highWater } = found;
    const hasEndMarker = endMarkerAt(bytes, end.offset, end.batchNumber - 1, header.crc) !== null;
    const torn = `the last write, at byte ${end.offset}, is incomplete or corrupt`;
    if (highWater === null) {
      const problem = `the file ${HIGH_WATER_NAME} is missing or corrupt`;
      if (!hasEndMarker) {
        throw this.#corrupt(header.number, `${torn}, and ${problem}, so the term and vote are unknown`);
      }
      image.hardState = withLossMark(image.hardState);
      return problem;
    }
    const isConfirmed = highWater.batchNumber >= end.batchNumber;
    const logged = image.hardState;
    const lastValidBatch = end.batchNumber - 1;
    const isMarkCurrent = highWater.batchNumber >= lastValidBatch;
    image.hardState = isMarkCurrent ? highWater.hardState : logged;
    if (hasEndMarker && !isConfirmed) {
      return isDeepStrictEqual(logged, image.hardState) ? null : 'an earlier repair of the log was interrupted';
    }
    // If only the content of one batch is corrupt, its end marker still says which entries it had.
    const areSeveralLost = highWater.batchNumber > end.batchNumber;
    const batchEnd = areSeveralLost ? undefined : batchAt(bytes, end.offset, header.crc)?.end;
    const upTo = batchEnd === undefined ? null : endMarkerAt(bytes, batchEnd, end.batchNumber, header.crc);
    const mayHaveLostEntries = upTo === null || compareLogIds(upTo, image.bounds.last) > 0;
    if (mayHaveLostEntries) {
      image.hardState = withLossMark(image.hardState, { upTo: upTo ?? undefined, isConfirmed });
    }
    return hasEndMarker ? `the log ends at batch ${lastValidBatch}, but ${highWater.batchNumber} were written` : torn;
  }

  /** Applies the batches to a new image in order, up to the first batch that is not intact. */
  #replay(
    number: number,
    header: ParsedSegmentHeader,
    bytes: Buffer,
  ): Pick<RecoveredLog, 'image' | 'end' | 'lastBatch'> {
    const image = new LogImage();
    let offset = SEGMENT_HEADER_BYTES;
    let batchNumber = header.firstBatch;
    let lastBatch: RecoveredLog['lastBatch'] = null;
    for (const batch of batchesFrom(bytes, { offset, batchNumber }, header.crc)) {
      this.#replayBatch(number, batch, bytes, image);
      const isFirst = batchNumber === header.firstBatch;
      lastBatch = isFirst ? null : { offset, bytes: bytes.subarray(offset, batch.end) };
      offset = batch.end;
      batchNumber += 1;
    }
    const sizeBytes = batchAt(bytes, offset, header.crc)?.end ?? offset + BATCH_HEADER_BYTES;
    if (sizeBytes > bytes.byteLength) {
      throw this.#corrupt(
        number,
        `the file is truncated: it has ${bytes.byteLength} bytes, and needs at least ${sizeBytes}`,
      );
    }
    if (batchNumber === header.firstBatch) {
      throw this.#corrupt(number, `the index of the log, at byte ${offset}, is corrupt or missing`);
    }
    // Batches are written one at a time. If a later batch exists, the unreadable batch was once complete. It is then
    // corrupt, and not merely a torn write.
    if (findBatch(bytes, offset, header.crc, batchNumber) !== null) {
      const nextIndex = image.bounds.last.index + 1;
      throw this.#corrupt(
        number,
        `the batch at byte ${offset}, after entry ${nextIndex - 1}, is corrupt or missing, and entry ${nextIndex} may be lost`,
      );
    }
    return { image, end: { offset, batchNumber }, lastBatch };
  }

  #replayBatch(number: number, batch: ParsedBatch, bytes: Buffer, image: LogImage): void {
    const corrupt = (problem: string): CorruptionError =>
      this.#corrupt(number, `the batch at byte ${batch.start - BATCH_HEADER_BYTES} cannot be read: ${problem}`);
    const cursor = new FrameCursor(bytes.subarray(0, batch.end), batch.start, corrupt);
    while (cursor.end < batch.end) {
      const isComplete = cursor.next();
      if (!isComplete) {
        throw corrupt('its last frame is truncated');
      }
      cursor.checkVersion();
      if (cursor.type === 'change') {
        image.apply(decodeChange(bytes.subarray(cursor.start, cursor.end), corrupt));
        continue;
      }
      const isAdded = cursor.type === 'entry' ? image.tryAdd(cursor.extent(), number, cursor.start) : false;
      if (!isAdded) {
        throw corrupt(`entry ${image.bounds.last.index} is not followed by the next entry`);
      }
    }
  }

  /**
   * Checks that every segment with live entries exists and belongs to this log. Returns the file size of each of those
   * segments except the newest.
   */
  async #checkOlder(
    numbers: readonly number[],
    newest: ParsedSegmentHeader,
    { positions, identity }: { readonly positions: LogPositions; readonly identity: StoreIdentity },
  ): Promise<Map<number, number>> {
    const storeCrc = storeCrcOf(identity);
    const fileBytes = new Map<number, number>();
    const needed = new Set([...positions.all.map(({ segment }) => segment), newest.number]);
    for (const number of needed) {
      if (!numbers.includes(number)) {
        const { index } = positions.all.find(({ segment }) => segment === number) ?? { index: 0 };
        throw this.#missing(number, `it contained the entries from ${index} on`);
      }
      const older = number === newest.number ? null : await this.#read(segmentName(number), SEGMENT_HEADER_BYTES);
      const header = older === null ? newest : this.#header(number, older.bytes);
      if (header.storeCrc !== storeCrc) {
        throw this.#foreignSegment(number, newest, identity);
      }
      if (older !== null) {
        fileBytes.set(number, older.fileBytes);
      }
    }
    return fileBytes;
  }

  /**
   * Checks that the segments that are about to be dropped belong to this log. If someone has copied segments with
   * higher numbers from another log, the node's real segments look obsolete and must not be dropped. Corrupt headers
   * are ignored.
   */
  async #checkUnneeded(
    numbers: readonly number[],
    newest: ParsedSegmentHeader,
    identity: StoreIdentity,
  ): Promise<void> {
    for (const number of numbers) {
      try {
        const { bytes } = await this.#read(segmentName(number), SEGMENT_HEADER_BYTES);
        if (this.#header(number, bytes).storeCrc === newest.storeCrc) {
          continue;
        }
      } catch (error) {
        if (error instanceof CorruptionError || isMissing(error)) {
          continue;
        }
        throw error;
      }
      throw this.#foreignSegment(number, newest, identity);
    }
  }

  #foreignSegment(number: number, newest: ParsedSegmentHeader, identity: StoreIdentity): CorruptionError {
    const other = `the log of ${storeName(identity)}, which ends in ${segmentName(newest.number)}`;
    return this.#corrupt(
      number,
      `the segment does not belong to ${other}: leave only this node's own files in the directory`,
    );
  }

  #header(number: number, bytes: Uint8Array): ParsedSegmentHeader {
    if (bytes.byteLength < SEGMENT_HEADER_BYTES) {
      throw this.#corrupt(number, `the file is truncated: it has only ${bytes.byteLength} bytes`);
    }
    const header = readSegmentHeader(bytes, (problem) => this.#corrupt(number, problem));
    if (header.number !== number) {
      throw this.#corrupt(number, `the file contains segment ${header.number}: put the right file back`);
    }
    return header;
  }

  async #read(name: string, lengthMax: number): Promise<{ readonly bytes: Buffer; readonly fileBytes: number }> {
    const file = await this.#fileSystem.openForReading(join(this.#directory, name));
    try {
      const fileBytes = await file.sizeBytes();
      const bytes = await file.read(0, Math.min(fileBytes, lengthMax));
      return { bytes: Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength), fileBytes };
    } finally {
      await file.close();
    }
  }

  #missing(number: number, lost: string): CorruptionError {
    const path = join(this.#directory, segmentName(number));
    return new CorruptionError(`${path} is missing (${lost}): put it back, or ${CORRUPTION_HINT}`);
  }

  #corrupt(number: number, problem: string): CorruptionError {
    return new CorruptionError(`${join(this.#directory, segmentName(number))}: ${problem}; ${CORRUPTION_HINT}`);
  }
}

/**
 * Estimates the sizes of ranges of entries from the distances between the indexed positions. `endOf` returns the offset
 * at which a segment's entries end.
 */
function rangeSizes({ positions: { all }, bounds }: LogImage, endOf: (segment: number) => number): RangeSize[] {
  return all.map(({ index, segment, offset }, slot) => {
    const next = all[slot + 1];
    const lastIndex = next === undefined ? bounds.last.index : next.index - 1;
    const endOffset = next?.segment === segment ? next.offset : endOf(segment);
    // The distance can be negative if an older segment's file was cut short. That is reported when the segment is read.
    const bytes = Math.max(0, endOffset - offset);
    // The first range may begin with entries that are purged.
    const indexCount = lastIndex - index + 1;
    const countSincePurge = lastIndex - bounds.lastPurged.index;
    const liveShare = Math.min(1, countSincePurge / indexCount);
    return { lastIndex, sizeBytes: Math.round(bytes * liveShare) };
  });
}
