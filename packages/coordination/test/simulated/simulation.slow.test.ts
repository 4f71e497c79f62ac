import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { SimRun } from './sim-run.ts';

const FAULTY_MS = 20_000;

/** For a longer run, use `npm run simulate -w zlayer-coordination -- --seed N --runs 1`. */
describe('a cluster under crashes, pauses and partitions', () => {
  for (const seed of [1]) {
    test(`keeps its guarantees for responses, watches, locks and leases, and recovers, seed ${seed}`, async () => {
      const run = new SimRun(seed);
      await run.run(FAULTY_MS);
      const { locks, leases } = run.holders.counts;
      assert.ok(
        run.crashes > 1 && locks > 10 && leases > 10,
        `${run.crashes} crashes, ${locks} locks, ${leases} leases`,
      );
    });
  }
});
