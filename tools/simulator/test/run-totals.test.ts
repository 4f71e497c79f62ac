import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LONG_RUN_MINUTES, RunTotals } from '../cli/run-totals.ts';
import { LOST_CLIENT } from '../run/sim-options.ts';
import { Tally } from '../tally.ts';

/** Each seed takes one CPU minute. */
function totalsOf({ seeds = LONG_RUN_MINUTES, rareSeeds = 1, exemptedSeeds = 0 }): RunTotals {
  const totals = new RunTotals();
  for (let seed = 0; seed < seeds; seed += 1) {
    const tally = new Tally(['common', 'rare']);
    tally.count('common');
    tally.count('common');
    tally.count('rare', seed < rareSeeds);
    totals.add({
      situations: tally.counts,
      exemptions: { [LOST_CLIENT]: Number(seed < exemptedSeeds) },
      cpuMs: 60_000,
    });
  }
  return totals;
}

test('a run prints every count, including those that are zero', () => {
  const table = totalsOf({ seeds: 3, rareSeeds: 0, exemptedSeeds: 1 }).format();
  assert.match(table, /common +6 +3\nrare +0 +0\nEXEMPTION.*\nclient has lost the cluster +1 +1/);
});

test('a long run fails if a situation was never reached', () => {
  assert.deepEqual(totalsOf({}).gaps({}), []);
  assert.deepEqual(totalsOf({ rareSeeds: 0 }).gaps({}), ["no seed has reached 'rare'"]);
});

test('a short run, and a run with selected faults, may miss situations', () => {
  assert.deepEqual(totalsOf({ rareSeeds: 0, seeds: LONG_RUN_MINUTES - 1 }).gaps({}), []);
  assert.deepEqual(totalsOf({ rareSeeds: 0 }).gaps({ faults: ['crash'] }), []);
});

test('a long run fails if more than a tenth of its seeds have a lost client', () => {
  assert.deepEqual(totalsOf({ seeds: 20, exemptedSeeds: 2 }).gaps({}), []);
  assert.match(totalsOf({ seeds: 20, exemptedSeeds: 3 }).gaps({}).join(), /applied to 3 of 20 seeds/);
});
