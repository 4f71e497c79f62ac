import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { sampleEntry } from '../../../../testing/src/conformance/sample-entries.ts';
import { SeededRandom } from '../../../../testing/src/seeded-random.ts';
import { endOfTerm } from '../../../src/core/hard-state.ts';
import { compareLogIds, logId } from '../../../src/core/ids.ts';
import { BATCH_HEADER_BYTES } from '../../../src/storage/wal/log-format.ts';
import { LogLab } from './log-lab.ts';
import { framesOf } from './segment-file.ts';

const SEGMENT = '/node/log/0000000001.log';
const HIGH_WATER = '/node/log/high-water';
const MAYBE_LOST = { ...endOfTerm(2), isConfirmed: false };
const VOTED = { term: 2, votedFor: 7, promiseMs: 1500, lostUpTo: null };

/** A log in term 2 with three entries, one batch each. */
async function filled(): Promise<LogLab> {
  const lab = new LogLab();
  await lab.open();
  await lab.store.saveHardState(VOTED);
  for (const index of [1, 2, 3]) {
    await lab.store.append([sampleEntry(2, index, 20)]);
  }
  return lab;
}

/** Kills the process, and returns the range of the last batch. */
function kill(lab: LogLab): readonly [number, number] {
  lab.fileSystem = lab.fileSystem.kill();
  return framesOf(lab.fileSystem.fileBytes(SEGMENT)).at(-1)?.batch ?? [0, 0];
}

describe('a log in files', () => {
  test('sets no loss mark after a crash between writes', async () => {
    const { hardState, warning } = await (await filled()).killAndOpen();
    assert.deepEqual([hardState, warning], [VOTED, undefined]);
  });

  test('marks the last entry as lost, whichever byte of the last write is corrupt', async () => {
    const [start, end] = kill(await filled());
    for (let at = start; at < end + BATCH_HEADER_BYTES; at += 1) {
      const lab = await filled();
      kill(lab);
      lab.fileSystem.flipBit(SEGMENT, 8 * at);
      const isContent = at < start + 4 || (at >= start + BATCH_HEADER_BYTES && at < end);
      const { term, index } = (await lab.open()).hardState.lostUpTo ?? logId(0, 0);
      assert.deepEqual({ term, index }, isContent ? logId(2, 3) : endOfTerm(2), `byte ${at}`);
    }
  });

  test('detects a zeroed tail at once, and keeps the mark after the next crash', async () => {
    const lab = await filled();
    const [start, end] = kill(lab);
    lab.fileSystem.overwrite(SEGMENT, start, new Uint8Array(end + BATCH_HEADER_BYTES - start));
    const { lastLogId, warning } = await lab.open();
    assert.deepEqual(lastLogId, logId(2, 2));
    assert.match(warning ?? '', /is incomplete or corrupt; entries may be lost/);
    assert.deepEqual((await lab.killAndOpen()).hardState, { ...VOTED, lostUpTo: MAYBE_LOST });
  });

  test('detects dropped writes by the high-water mark, which appends do not wait for', async () => {
    const lab = await filled();
    const before = lab.fileSystem.fileBytes(SEGMENT);
    lab.operations = [];
    await lab.store.append([sampleEntry(2, 4, 20)]);
    assert.ok(lab.operations.every(({ path }) => path !== HIGH_WATER));
    while (!lab.operations.some(({ path, type }) => path === HIGH_WATER && type === 'sync')) {
      await new Promise(setImmediate);
    }
    kill(lab);
    await lab.put(SEGMENT, before);
    assert.deepEqual((await lab.open()).hardState.lostUpTo, { ...MAYBE_LOST, isConfirmed: true });
  });

  test('keeps a term and vote that were in the corrupt last write', async () => {
    const lab = await filled();
    const later = { ...VOTED, term: 3, votedFor: 9 };
    await lab.store.saveHardState(later);
    const [, end] = kill(lab);
    lab.fileSystem.flipBit(SEGMENT, 8 * (end - 1));
    assert.deepEqual((await lab.open()).hardState, later);
  });

  test('sets the mark if the high-water mark is missing, and refuses to open if the last write is corrupt too', async () => {
    const lab = await filled();
    kill(lab);
    await lab.fileSystem.remove(HIGH_WATER);
    assert.deepEqual((await lab.open()).hardState.lostUpTo, MAYBE_LOST);
    const [, end] = kill(lab);
    lab.fileSystem.flipBit(SEGMENT, 8 * (end - 1));
    lab.fileSystem.flipBit(HIGH_WATER, 100);
    await assert.rejects(lab.open(), { code: 'CORRUPTION', message: /the term and vote are unknown/ });
  });

  test('keeps the mark wherever the power fails during the repair', async () => {
    for (let calls = 1, isOpened = false; !isOpened; calls += 1) {
      const lab = await filled();
      const [, end] = kill(lab);
      lab.fileSystem.flipBit(SEGMENT, 8 * (end - 1));
      lab.operations = [];
      const opening = Promise.allSettled([lab.open().then(() => (isOpened = true))]);
      while (lab.operations.length < calls && !isOpened) {
        await null;
      }
      lab.fileSystem = lab.fileSystem.crash(new SeededRandom(calls));
      await opening;
      const { lostUpTo } = (await lab.open()).hardState;
      assert.ok(lostUpTo !== null && compareLogIds(lostUpTo, logId(2, 3)) >= 0, `after ${calls} calls`);
      assert.equal(lostUpTo.isConfirmed, false);
    }
  });
});
