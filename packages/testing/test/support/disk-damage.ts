/** Damages the log and the snapshots on a simulated disk. */

import { NO_LOG_ID } from 'zlayer-consensus/ports';
import { corruptionErrorIn } from 'zlayer-consensus/toolkit';
import { decodeHighWaterMark, HIGH_WATER_NAME } from '../../../consensus/src/adapters/storage/wal/high-water-mark.ts';
import {
  BATCH_HEADER_BYTES,
  batchAt,
  batchesFrom,
  putEndMarker,
  readSegmentHeader,
  SEGMENT_HEADER_BYTES,
} from '../../../consensus/src/adapters/storage/wal/log-format.ts';
import type { MemFileSystem } from '../../src/simulated/disk/mem-file-system.ts';
import { LOG_DIRECTORY, type SimDisk, SNAPSHOT_DIRECTORY } from '../../src/simulated/disk/sim-disk.ts';

type Disk = Pick<SimDisk, 'files' | 'random'>;

/**
 * A way to damage the end of the log, which is written in batches:
 * - `flip`: one bit of the last batch, or of the end marker, is wrong.
 * - `zero`: the last batches read as zeros.
 * - `drop`: the disk acknowledged the last batches and did not write them.
 */
export type TailFault = 'flip' | 'zero' | 'drop';

/** At most this many batches are zeroed or dropped. */
const LOST_BATCHES_MAX = 3;

/** Flips a bit in the log or in a snapshot. Returns false if there is no data to corrupt. */
export function flipBit({ files, random }: Disk): boolean {
  const paths = files.filePaths().filter((path) => flippableBytes(files, path) > 0);
  if (paths.length === 0) {
    return false;
  }
  const path = random.pick(paths);
  files.flipBit(path, random.below(flippableBytes(files, path) * 8));
  return true;
}

/**
 * True if the log's high-water mark cannot be decoded, for example after a short write. The high-water mark is a file
 * that records how far the log was written.
 */
export function isHighWaterMarkCorrupt({ files }: Disk): boolean {
  const path = files.filePaths().findLast((each) => each.endsWith('.log'));
  if (path === undefined) {
    return false;
  }
  const { storeCrc } = readSegmentHeader(files.fileBytes(path), corruptionErrorIn('segment'));
  return decodeHighWaterMark(files.fileBytes(`${LOG_DIRECTORY}/${HIGH_WATER_NAME}`), storeCrc) === null;
}

/**
 * Corrupts or removes the last writes to the log, in a way that the log can detect. For `drop`, the log's high-water
 * mark must already cover the writes, because nothing else reveals that they are missing. Returns false if there are
 * no suitable writes.
 */
export function corruptTail({ files, random }: Disk, fault: TailFault, directory: string = LOG_DIRECTORY): boolean {
  const path = files.filePaths().findLast((each) => each.startsWith(directory) && each.endsWith('.log'));
  if (path === undefined) {
    return false;
  }
  const bytes = files.fileBytes(path);
  const { crc, firstBatch, storeCrc } = readSegmentHeader(bytes, corruptionErrorIn('segment'));
  // The first batch is spared, because it holds the index of the segment, without which the log does not open.
  const batches = [...batchesFrom(bytes, { offset: SEGMENT_HEADER_BYTES, batchNumber: firstBatch }, crc)].slice(1);
  const count = fault === 'flip' ? 1 : 1 + random.below(LOST_BATCHES_MAX);
  const [first, last] = [batches.slice(-count)[0], batches.at(-1)];
  const mark = decodeHighWaterMark(files.fileBytes(`${directory}/${HIGH_WATER_NAME}`), storeCrc);
  if (first === undefined || last === undefined || mark === null) {
    return false;
  }
  const start = first.start - BATCH_HEADER_BYTES;
  const tail = new Uint8Array(last.end + BATCH_HEADER_BYTES - start);
  if (fault === 'flip') {
    // If a torn batch follows, the flip would corrupt the middle of the log instead of its tail.
    if (batchAt(bytes, last.end, crc) !== null) {
      return false;
    }
    files.flipBit(path, 8 * start + random.below(8 * tail.byteLength));
    return true;
  }
  if (fault === 'drop') {
    if (mark.batchNumber < first.number) {
      return false;
    }
    putEndMarker(tail, { number: first.number - 1, upTo: NO_LOG_ID }, crc);
  }
  files.overwrite(path, start, tail);
  return true;
}

/**
 * Returns how many bytes at the start of a file `flipBit` may corrupt. The last batch of a segment is left to
 * `corruptTail`, because damage there has a different effect: the node recovers from it instead of failing to start.
 */
function flippableBytes(files: MemFileSystem, path: string): number {
  const bytes = files.fileBytes(path);
  if (path.includes(SNAPSHOT_DIRECTORY)) {
    return bytes.byteLength;
  }
  if (!path.endsWith('.log')) {
    return 0;
  }
  const { crc, firstBatch } = readSegmentHeader(bytes, corruptionErrorIn('segment'));
  const batches = [...batchesFrom(bytes, { offset: SEGMENT_HEADER_BYTES, batchNumber: firstBatch }, crc)];
  return batches.at(-2)?.end ?? 0;
}
