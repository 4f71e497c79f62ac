/** Looks into the files of a log as they are, and damages them: for tests, without the code that opens a log. */
import {
  BATCH_HEADER_BYTES,
  batchesFrom,
  decodeChange,
  FrameCursor,
  readSegmentHeader,
  SEGMENT_HEADER_BYTES,
} from '../../../src/storage/wal/log-format.ts';
import type { LogChange } from '../../../src/storage/wal/log-image.ts';

export interface FoundFrame {
  readonly type: LogChange['type'] | 'entry';
  /** Of an entry. */
  readonly index: number;
  readonly start: number;
  readonly end: number;
  /** Where the batch begins and ends. */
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
      frames.push({ type, index: isEntry ? cursor.logId().index : 0, start, end, batch: range });
    }
  }
  return frames;
}
