import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { sampleEntry } from '../../../../../testing/src/conformance/sample-entries.ts';
import { SeededRandom } from '../../../../../testing/src/seeded-random.ts';
import { BATCH_HEADER_BYTES } from '../../../../src/adapters/storage/wal/log-format.ts';
import { endOfTerm } from '../../../../src/core/hard-state.ts';
import { compareLogIds, logId } from '../../../../src/core/ids.ts';
import { LogFixture } from './log-fixture.ts';
import { framesOf } from './segment-file.ts';

const SEGMENT = '/node/log/0000000001.log';
const HIGH_WATER = '/node/log/high-water';
const MAYBE_LOST = { ...endOfTerm(2), isConfirmed: false };
const VOTED = { term: 2, votedFor: 7, promiseMs: 1500, lostUpTo: null };

/** A log in term 2 with three entries, one batch each. */
async function filled(): Promise<LogFixture> {
  const fixture = new LogFixture();
  await fixture.open();
  await fixture.store.saveHardState(VOTED);
  for (const index of [1, 2, 3]) {
    await fixture.store.append([sampleEntry(2, index, 20)]);
  }
  return fixture;
}

/** Kills the process, and returns the range of the last batch. */
function kill(fixture: LogFixture): readonly [number, number] {
  fixture.fileSystem = fixture.fileSystem.kill();
  return framesOf(fixture.fileSystem.fileBytes(SEGMENT)).at(-1)?.batch ?? [0, 0];
}

describe('FileLogStore', () => {
  test('sets no loss mark after a crash between writes', async () => {
    const { hardState, warning } = await (await filled()).killAndOpen();
    assert.deepEqual([hardState, warning], [VOTED, undefined]);
  });

  test('marks the last entry as lost, whichever byte of the last write is corrupt', async () => {
    const [start, end] = kill(await filled());
    for (let at = start; at < end + BATCH_HEADER_BYTES; at += 1) {
      const fixture = await filled();
      kill(fixture);
      fixture.fileSystem.flipBit(SEGMENT, 8 * at);
      const isContent = at < start + 4 || (at >= start + BATCH_HEADER_BYTES && at < end);
      const { term, index } = (await fixture.open()).hardState.lostUpTo ?? logId(0, 0);
      assert.deepEqual({ term, index }, isContent ? logId(2, 3) : endOfTerm(2), `byte ${at}`);
    }
  });

  test('detects a zeroed tail at once, and keeps the mark after the next crash', async () => {
    const fixture = await filled();
    const [start, end] = kill(fixture);
    fixture.fileSystem.overwrite(SEGMENT, start, new Uint8Array(end + BATCH_HEADER_BYTES - start));
    const { lastLogId, warning } = await fixture.open();
    assert.deepEqual(lastLogId, logId(2, 2));
    assert.match(warning ?? '', /is incomplete or corrupt; entries may be lost/);
    assert.deepEqual((await fixture.killAndOpen()).hardState, { ...VOTED, lostUpTo: MAYBE_LOST });
  });

  test('detects dropped writes by the high-water mark, which appends do not wait for', async () => {
    const fixture = await filled();
    const before = fixture.fileSystem.fileBytes(SEGMENT);
    fixture.operations = [];
    await fixture.store.append([sampleEntry(2, 4, 20)]);
    assert.ok(fixture.operations.every(({ path }) => path !== HIGH_WATER));
    while (!fixture.operations.some(({ path, type }) => path === HIGH_WATER && type === 'sync')) {
      await new Promise(setImmediate);
    }
    kill(fixture);
    await fixture.put(SEGMENT, before);
    assert.deepEqual((await fixture.open()).hardState.lostUpTo, { ...MAYBE_LOST, isConfirmed: true });
  });

  test('keeps a term and vote that were in the corrupt last write', async () => {
    const fixture = await filled();
    const later = { ...VOTED, term: 3, votedFor: 9 };
    await fixture.store.saveHardState(later);
    const [, end] = kill(fixture);
    fixture.fileSystem.flipBit(SEGMENT, 8 * (end - 1));
    assert.deepEqual((await fixture.open()).hardState, later);
  });

  test('sets the mark if the high-water mark is missing, and fails to open if the last write is corrupt too', async () => {
    const fixture = await filled();
    kill(fixture);
    await fixture.fileSystem.remove(HIGH_WATER);
    assert.deepEqual((await fixture.open()).hardState.lostUpTo, MAYBE_LOST);
    const [, end] = kill(fixture);
    fixture.fileSystem.flipBit(SEGMENT, 8 * (end - 1));
    fixture.fileSystem.flipBit(HIGH_WATER, 100);
    await assert.rejects(fixture.open(), { code: 'CORRUPTION', message: /the term and vote are unknown/ });
  });

  test('keeps the mark wherever the power fails during the repair, even if the mark is slow to write', async () => {
    for (let calls = 1, isOpened = false; !isOpened; calls += 1) {
      const fixture = await filled();
      const [, end] = kill(fixture);
      fixture.fileSystem.flipBit(SEGMENT, 8 * (end - 1));
      fixture.operations = [];
      fixture.slowPath = HIGH_WATER;
      const opening = Promise.allSettled([fixture.open().then(() => (isOpened = true))]);
      while (fixture.operations.length < calls && !isOpened) {
        await null;
      }
      fixture.fileSystem = fixture.fileSystem.crash(new SeededRandom(calls));
      await opening;
      const { lostUpTo } = (await fixture.open()).hardState;
      assert.ok(lostUpTo !== null && compareLogIds(lostUpTo, logId(2, 3)) >= 0, `after ${calls} calls`);
      assert.equal(lostUpTo.isConfirmed, false);
    }
  });
});
