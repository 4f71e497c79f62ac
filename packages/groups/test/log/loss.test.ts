import assert from 'node:assert/strict';
import { test } from 'node:test';
import { endOfTerm, type HardState } from '../../../consensus/src/core/hard-state.ts';
import { sampleEntries } from '../../../testing/src/conformance/sample-entries.ts';
import type { SharedLog } from '../../src/log/shared-log.ts';
import { OWNER, openReplica, SharedDisk } from './shared-disk.ts';

function hardState(term: number, votedFor: number | null = null, promiseMs = 0): HardState {
  return { term, votedFor, promiseMs, lostUpTo: null };
}

async function save(log: SharedLog, group: number, state: HardState): Promise<void> {
  const { store } = await openReplica(log, group);
  await store.saveHardState(state);
  await store.close();
}

async function hardStateOf(log: SharedLog, group: number): Promise<HardState> {
  const { store, state } = await openReplica(log, group);
  await store.close();
  return state.hardState;
}

/** Runs `write`, and restarts with the journal's segments as they were before: the disk has dropped those writes. */
async function loseWrites(disk: SharedDisk, write: () => Promise<void>): Promise<SharedLog> {
  const before = disk.fileSystem.copy();
  await write();
  disk.timers.fire();
  await new Promise(setImmediate);
  disk.crash(4);
  for (const path of before.filePaths().filter((each) => /journal\/\d+\.log/.test(each))) {
    disk.fileSystem.overwrite(path, 0, before.fileBytes(path));
  }
  return await disk.open();
}

/** Groups 1 and 2 are in term 3. Lost are a vote of group 1 in term 100, and all of group 3. */
async function afterLoss(): Promise<{ disk: SharedDisk; log: SharedLog }> {
  const disk = new SharedDisk();
  const first = await disk.open();
  await save(first, 1, hardState(3, 2));
  await save(first, 2, hardState(3));
  await first.compact();
  const log = await loseWrites(disk, async () => {
    await save(first, 1, hardState(100, 5, 1500));
    await save(first, 3, hardState(70, 5));
  });
  return { disk, log };
}

test('a kill makes no group suspect', async () => {
  const disk = new SharedDisk();
  await save(await disk.open(), 1, hardState(3));
  disk.crash(4);
  const log = await disk.open();
  assert.deepEqual([log.mayHaveLostWrites, log.isSuspect(1), log.isSuspect(2)], [false, false, false]);
  assert.deepEqual(await hardStateOf(log, 1), hardState(3));
});

test('a suspect group cannot vote again in a lost term, even if no record of it is left', async () => {
  const { log } = await afterLoss();
  assert.deepEqual([log.mayHaveLostWrites, log.isLossConfirmed], [true, true]);
  assert.deepEqual([log.summary(1)?.term, log.summary(3)], [3, null]);
  const expected = { ...hardState(128, OWNER.nodeId, 1500), lostUpTo: { ...endOfTerm(128), isConfirmed: true } };
  for (const group of [1, 3]) {
    assert.equal(log.isSuspect(group), true);
    assert.deepEqual(await hardStateOf(log, group), expected);
    assert.deepEqual([log.isSuspect(group), log.summary(group)?.hasLossMark], [false, true]);
  }
});

test('a confirmed group keeps its term, but cannot vote in it', async () => {
  const { disk, log } = await afterLoss();
  await Promise.all([log.confirm(2), log.confirm(9)]);
  assert.deepEqual([log.isSuspect(2), log.isSuspect(9), log.summary(9)], [false, false, null]);
  disk.crash(3);
  assert.deepEqual(await hardStateOf(await disk.open(), 2), hardState(3, OWNER.nodeId));
});

test('the mark survives restarts and compaction, and the bound stays as it was at the loss', async () => {
  const { disk, log } = await afterLoss();
  await save(log, 1, hardState(1000));
  await log.compact();
  await log.close();
  const next = await disk.open();
  assert.deepEqual([next.mayHaveLostWrites, next.isSuspect(1), next.isSuspect(2)], [true, false, true]);
  assert.equal((await hardStateOf(next, 2)).term, 128);
});

test('clearing the mark clears only the groups without a record', async () => {
  const { disk, log } = await afterLoss();
  await log.clearLossMark();
  await log.compact();
  disk.crash(3);
  const next = await disk.open();
  assert.deepEqual([next.mayHaveLostWrites, next.isSuspect(2), next.isSuspect(9)], [false, true, false]);
  assert.deepEqual(await hardStateOf(next, 9), hardState(0));
});

test('a second loss makes confirmed and opened groups suspect again', async () => {
  const { disk, log } = await afterLoss();
  await log.confirm(2);
  const { store } = await openReplica(log, 1);
  const next = await loseWrites(disk, () => store.append(sampleEntries(128, 1, 3)));
  assert.deepEqual([next.isSuspect(1), next.isSuspect(2)], [true, true]);
});
