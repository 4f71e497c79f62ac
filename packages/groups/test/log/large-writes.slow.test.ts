/** Data that exceeds the sizes at which the shared log splits its entries, extents and transfers. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readAll } from '../../../testing/src/conformance/log-store/context.ts';
import { sampleEntry } from '../../../testing/src/conformance/sample-entries.ts';
import { INITIAL, openReplica, SharedDisk } from './shared-disk.ts';

const numbersUpTo = (count: number): number[] => Array.from({ length: count }, (_, at) => at + 1);

test('keeps megabytes that several groups write at once, through crashes and compactions', async () => {
  const entriesOf = (group: number) => numbersUpTo(12).map((index) => sampleEntry(group, index, 100_000));
  const groups = numbersUpTo(6);
  const disk = new SharedDisk({ checkpointBytes: 32 * 1024 * 1024 });
  let log = await disk.open();
  const restartAndCheck = async (kept: readonly number[]): Promise<void> => {
    disk.crash(3);
    log = await disk.open();
    for (const group of kept) {
      const { store } = await openReplica(log, group);
      assert.deepEqual(await readAll(store), entriesOf(group));
      await store.close();
    }
  };

  await Promise.all(
    groups.map(async (group) => {
      const { store } = await openReplica(log, group);
      await store.append(entriesOf(group));
    }),
  );
  await restartAndCheck(groups);
  await log.compact();
  await restartAndCheck(groups);

  // Most of the archive becomes obsolete, so the compaction moves the remaining blocks.
  const kept = groups.filter((group) => group % 3 === 0);
  await Promise.all(groups.filter((group) => group % 3 !== 0).map((group) => log.erase(group)));
  await log.compact();
  await restartAndCheck(kept);
  assert.deepEqual(disk.failures, []);
});

test('keeps all groups through a crash if a checkpoint writes their heads in several steps', async () => {
  const disk = new SharedDisk({ checkpointBytes: 32 * 1024 * 1024 });
  const log = await disk.open();
  // The long IDs make 300 heads as large as those of thousands of groups.
  const instanceIdOf = (group: number): string => String(group).padEnd(4000, '.');
  const groups = numbersUpTo(300);
  for (const group of groups) {
    const { store } = await openReplica(log, group, { ...INITIAL, instanceId: instanceIdOf(group) });
    await store.close();
  }
  await log.compact();
  disk.crash(3);
  const reopened = await disk.open();
  assert.ok(groups.every((group) => reopened.summary(group)?.instanceId === instanceIdOf(group)));
});
