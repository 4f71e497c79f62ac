/** `SHARED_LOG_SEEDS=20` runs more and longer histories, from `TEST_SEED` on. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { SharedDisk } from './shared-disk.ts';
import { Workload } from './workload.ts';

const { TEST_SEED = '1', SHARED_LOG_SEEDS } = process.env;
const SEEDS = Array.from({ length: Number(SHARED_LOG_SEEDS ?? 1) }, (_, offset) => Number(TEST_SEED) + offset);
const STEP_COUNT = SHARED_LOG_SEEDS === undefined ? 12 : 24;

/** Small enough that a short history has checkpoints, cleans the archive, and recycles segments of both stores. */
const SIZES = { checkpointBytes: 1024, segmentBytes: 16 * 1024 };

/** Resolves with false if the history ended before that many disk operations. */
async function runUntilCut(disk: SharedDisk, operationCount: number, run: () => Promise<void>): Promise<boolean> {
  const frozen = disk.faults.freezeAfter(operationCount).then(() => true);
  return await Promise.race([frozen, run().then(() => false)]);
}

for (const seed of SEEDS) {
  test(`loses no acknowledged write in a power cut at any disk operation (seed ${seed})`, async () => {
    for (let operationCount = 0; ; operationCount += 1) {
      const disk = new SharedDisk(SIZES);
      const workload = new Workload(new SeededRandom(seed), 3);
      const isCut = await runUntilCut(disk, operationCount, async () => {
        await workload.run(await disk.open(), disk, STEP_COUNT);
      });
      const { operations } = disk;
      disk.crash(seed + operationCount);
      const log = await disk.open();
      await workload.verify(log);
      await log.close();
      assert.deepEqual(disk.failures, []);
      if (!isCut) {
        assert.ok(operations.some(({ type, path }) => type === 'read' && /archive\/\d+\.log/.test(path)));
        return;
      }
    }
  });

  test(`matches a model through restarts, power cuts and compaction (seed ${seed})`, async () => {
    const random = new SeededRandom(seed);
    const disk = new SharedDisk({ checkpointBytes: random.pick([1024, 30_000]), segmentBytes: 64 * 1024 });
    const workload = new Workload(random, 12);
    for (let round = 0; round < 20; round += 1) {
      const log = await disk.open();
      await workload.verify(log);
      await runUntilCut(disk, random.below(500), () => workload.run(log, disk, 2 * STEP_COUNT));
      disk.crash(random.below(1000));
      // The recovery itself may be interrupted too.
      await runUntilCut(disk, random.below(40), async () => void (await disk.open()));
      disk.crash(random.below(1000));
    }
    assert.deepEqual(disk.failures, []);
  });
}
