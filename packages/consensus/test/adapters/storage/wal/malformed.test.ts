/** Malformed segments with valid checksums. The store must read them or reject them with a typed error. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { crc32 } from 'node:zlib';
import { sampleEntry } from '../../../../../testing/src/conformance/sample-entries.ts';
import { SeededRandom } from '../../../../../testing/src/seeded-random.ts';
import {
  BATCH_HEADER_BYTES,
  BatchBuffer,
  batchesFrom,
  readSegmentHeader,
  SEGMENT_HEADER_BYTES,
} from '../../../../src/adapters/storage/wal/log-format.ts';
import { ConsensusError } from '../../../../src/base/errors.ts';
import { putU32 } from '../../../../src/codec/bytes.ts';
import { logId } from '../../../../src/core/ids.ts';
import { LogFixture } from './log-fixture.ts';
import { framesOf } from './segment-file.ts';

const SEEDS = 400;
/** Boundary values for lengths, kinds and offsets. */
const VALUES = [0, 1, 2, 3, 15, 16, 17, 20, 21, 22, 23, 127, 128, 255];

const makeError = (problem: string): never => {
  throw new Error(problem);
};

/** Several segments, with every kind of frame in the last one. */
async function makeLog(): Promise<LogFixture> {
  const fixture = new LogFixture();
  await fixture.open();
  for (let index = 1; index <= 45; index += 1) {
    await fixture.store.append([sampleEntry(1 + Math.floor(index / 20), index, 150)]);
  }
  await fixture.store.truncate(44);
  await fixture.store.saveHardState({ term: 5, votedFor: 1, promiseMs: 10, lostUpTo: null });
  await fixture.store.append([sampleEntry(5, 44), sampleEntry(5, 45)]);
  await fixture.store.purge(logId(1, 3));
  await fixture.store.close();
  return fixture;
}

/** Changes a few bytes of one batch, and recomputes its checksums. */
function mutate(segment: Uint8Array, random: SeededRandom): Uint8Array {
  const bytes = segment.slice();
  const { crc, firstBatch } = readSegmentHeader(bytes, makeError);
  const batches = [...batchesFrom(bytes, { offset: SEGMENT_HEADER_BYTES, batchNumber: firstBatch }, crc)];
  const { number, start, end } = random.pick(batches);
  const frames = bytes.slice(start, end);
  const each = framesOf(segment)
    .filter((frame) => frame.start >= start && frame.end <= end)
    .map((frame) => frames.subarray(frame.start - start, frame.end - start));
  for (let left = random.integer(1, 3); left > 0; left -= 1) {
    // Most header fields are near the start.
    const at = random.integer(0, random.chance(0.7) ? Math.min(60, frames.byteLength - 1) : frames.byteLength - 1);
    frames[at] = random.pick(VALUES);
  }
  for (const frame of each) {
    putU32(frame, 0, crc32(frame.subarray(4)));
  }
  const batch = new BatchBuffer().assemble(each, { number, upTo: { term: 0, index: 0 } }, crc);
  bytes.set(batch.subarray(0, batch.byteLength - BATCH_HEADER_BYTES), start - BATCH_HEADER_BYTES);
  return bytes;
}

test('reads a log with arbitrary frames, or rejects it with a ConsensusError', async () => {
  const original = await makeLog();
  const files = original.fileSystem.filePaths().map((path) => [path, original.fileSystem.fileBytes(path)] as const);
  const outcomes = { read: 0, rejected: 0 };
  for (let seed = 0; seed < SEEDS; seed += 1) {
    const fixture = new LogFixture();
    await fixture.fileSystem.makeDirectory('/node/log');
    const last = original.segments.at(-1);
    for (const [path, bytes] of files) {
      await fixture.put(path, path === last ? mutate(bytes, new SeededRandom(seed)) : bytes);
    }
    try {
      await fixture.open();
      await fixture.readAll();
      outcomes.read += 1;
    } catch (error) {
      assert.ok(ConsensusError.is(error), `seed ${seed}: ${error instanceof Error ? error.stack : String(error)}`);
      outcomes.rejected += 1;
    }
  }
  assert.ok(outcomes.read > 50 && outcomes.rejected > 50, JSON.stringify(outcomes));
});
