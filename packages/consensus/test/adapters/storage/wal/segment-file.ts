/** Lists and corrupts the frames of a segment file, without going through log recovery. */

import type { LogStoreCorruption } from '../../../../../testing/src/conformance/log-store/context.ts';
import { SeededRandom } from '../../../../../testing/src/seeded-random.ts';
import {
  BATCH_HEADER_BYTES,
  batchesFrom,
  decodeChange,
  FrameCursor,
  readSegmentHeader,
  SEGMENT_HEADER_BYTES,
} from '../../../../src/adapters/storage/wal/log-format.ts';
import type { LogChange } from '../../../../src/adapters/storage/wal/log-image.ts';

export interface FoundFrame {
  readonly type: LogChange['type'] | 'entry';
  /** The log index of an entry, or 0 for other frames. */
  readonly index: number;
  readonly start: number;
  readonly end: number;
  /** The start and end offsets of the frame's batch. */
  readonly batch: readonly [number, number];
}

const makeError = (problem: string): never => {
  throw new Error(problem);
};

/** All frames of a segment up to the end of the log. */
export function framesOf(bytes: Uint8Array): readonly FoundFrame[] {
  const { crc, firstBatch } = readSegmentHeader(bytes, makeError);
  const frames: FoundFrame[] = [];
  for (const batch of batchesFrom(bytes, { offset: SEGMENT_HEADER_BYTES, batchNumber: firstBatch }, crc)) {
    const cursor = new FrameCursor(bytes.subarray(0, batch.end), batch.start, makeError);
    const range = [batch.start - BATCH_HEADER_BYTES, batch.end] as const;
    while (cursor.end < batch.end && cursor.next()) {
      const { start, end } = cursor;
      const isEntry = cursor.type === 'entry';
      const type = isEntry ? 'entry' : decodeChange(bytes.subarray(start, end), makeError).type;
      frames.push({ type, index: isEntry ? cursor.extent().logId.index : 0, start, end, batch: range });
    }
  }
  return frames;
}

/** Returns a copy in which the newest matching frame has a flipped bit, or its batch is removed. */
export function corruptSegment(bytes: Uint8Array, { part, index, type, seed }: LogStoreCorruption): Uint8Array {
  const wanted = part === 'last-purged' ? 'purge' : part;
  const frame = framesOf(bytes).findLast(
    (each) => each.type === wanted && (wanted !== 'entry' || each.index === index),
  );
  if (frame === undefined) {
    throw new Error(`there is no ${part} ${index} in the file`);
  }
  return type === 'remove' ? without(bytes, frame) : flipped(bytes, frame, seed);
}

function without(bytes: Uint8Array, { batch: [start, end] }: FoundFrame): Uint8Array {
  return Buffer.concat([bytes.subarray(0, start), bytes.subarray(end), new Uint8Array(end - start)]);
}

function flipped(bytes: Uint8Array, { start, end }: FoundFrame, seed: number): Uint8Array {
  const random = new SeededRandom(seed);
  const at = random.integer(start, end - 1);
  const changed = bytes.slice();
  changed[at] = (changed[at] ?? 0) ^ (1 << random.integer(0, 7));
  return changed;
}
