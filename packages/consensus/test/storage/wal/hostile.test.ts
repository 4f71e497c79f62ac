/** Segments that no store writes, with checksums that are right: they are refused by name, or read, and nothing else. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sampleEntry } from '../../../../testing/src/conformance/sample-entries.ts';
import { SeededRandom } from '../../../../testing/src/seeded-random.ts';
import { ConsensusError } from '../../../src/base/errors.ts';
import { logId } from '../../../src/core/ids.ts';
import {
  BATCH_HEADER_BYTES,
  BatchBuffer,
  batchesFrom,
  readSegmentHeader,
  SEGMENT_HEADER_BYTES,
} from '../../../src/storage/wal/log-format.ts';
import { LogLab } from './log-lab.ts';

const SEEDS = 400;
/** What lengths, kinds and positions are when they do harm. */
const VALUES = [0, 1, 2, 3, 15, 16, 17, 20, 21, 22, 23, 127, 128, 255];

const makeError = (problem: string): never => {
  throw new Error(problem);
};

/** Several segments, with every kind of frame in the last one. */
async function makeLog(): Promise<LogLab> {
  const lab = new LogLab();
  await lab.open();
  for (let index = 1; index <= 45; index += 1) {
    await lab.store.append([sampleEntry(1 + Math.floor(index / 20), index, 150)]);
  }
  await lab.store.truncate(44);
  await lab.store.saveHardState({ term: 5, votedFor: 1, promiseMs: 10, lostUpTo: null });
  await lab.store.append([sampleEntry(5, 44), sampleEntry(5, 45)]);
  await lab.store.purge(logId(1, 3));
  await lab.store.close();
  return lab;
}

/** Changes a few bytes of one batch, and makes its checksums right again. */
function mutate(segment: Uint8Array, random: SeededRandom): Uint8Array {
  const bytes = segment.slice();
  const { crc, firstBatch } = readSegmentHeader(bytes, makeError);
  const batches = [...batchesFrom(bytes, { offset: SEGMENT_HEADER_BYTES, batchNumber: firstBatch }, crc)];
  const { number, start, end } = random.pick(batches);
  const frames = bytes.slice(start, end);
  for (let left = random.integer(1, 3); left > 0; left -= 1) {
    // Most of what matters is in front.
    const at = random.integer(0, random.chance(0.7) ? Math.min(60, frames.byteLength - 1) : frames.byteLength - 1);
    frames[at] = random.pick(VALUES);
  }
  const batch = new BatchBuffer().assemble([frames], { number, upTo: { term: 0, index: 0 } }, crc);
  bytes.set(batch.subarray(0, batch.byteLength - BATCH_HEADER_BYTES), start - BATCH_HEADER_BYTES);
  return bytes;
}

test('a log with any frames in it is opened and read, or refused with an error that has a code', async () => {
  const original = await makeLog();
  const files = original.fileSystem.filePaths().map((path) => [path, original.fileSystem.fileBytes(path)] as const);
  const outcomes = { read: 0, refused: 0 };
  for (let seed = 0; seed < SEEDS; seed += 1) {
    const lab = new LogLab();
    await lab.fileSystem.makeDirectory('/node/log');
    const last = original.segments.at(-1);
    for (const [path, bytes] of files) {
      await lab.put(path, path === last ? mutate(bytes, new SeededRandom(seed)) : bytes);
    }
    try {
      await lab.open();
      await lab.readAll();
      outcomes.read += 1;
    } catch (error) {
      assert.ok(ConsensusError.is(error), `seed ${seed}: ${error instanceof Error ? error.stack : String(error)}`);
      outcomes.refused += 1;
    }
  }
  assert.ok(outcomes.read > 50 && outcomes.refused > 50, JSON.stringify(outcomes));
});
