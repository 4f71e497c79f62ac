/** Seeds that found bugs in this library. Each bug also has its own regression test. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runSeed } from '../../../simulator/run/run-seed.ts';
import type { SimOptions } from '../../../simulator/run/sim-options.ts';

const PINNED: readonly (readonly [bug: string, options: SimOptions])[] = [
  ['a connection failure during an installation removed the snapshot being installed', { seed: 1025 }],
  ['a snapshot stream that failed at its last byte was installed', { seed: 5192 }],
  ['a node that crashed between saving its term and its first entry could never be bootstrapped', { seed: 68 }],
  ['a full disk between the term and the first entry prevented bootstrapping', { seed: 501_346, durationMs: 6000 }],
  ['a returning node rejected a leader whose instance ID it did not know', { seed: 200_082 }],
  ['a wiped node that rejoined under its old ID elected itself using an old membership', { seed: 300_090 }],
  ['a wiped node elected itself using an old membership of five nodes', { seed: 300_834 }],
  ['duplicated responses doubled the appends in flight without bound', { seed: 300_588 }],
  ['a read accessed the state while entries were being applied', { seed: 8_100_010 }],
];

for (const [bug, options] of PINNED) {
  test(`seed ${options.seed}: ${bug}`, async () => {
    const { outcome, property, message } = await runSeed(options);
    assert.deepEqual([outcome, property, message], ['ok', null, null]);
  });
}
