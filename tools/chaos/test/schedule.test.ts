import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import { DEFAULT_FAULTS, describeFault, FAULTS, type FaultName, makeSchedule } from '../nemesis/fault.ts';

const nemeses = fc.subarray([...DEFAULT_FAULTS], { minLength: 1 });
const options = fc.record({
  seed: fc.integer({ min: 0, max: 2 ** 32 - 1 }),
  seconds: fc.integer({ min: 1, max: 300 }),
  nodes: fc.integer({ min: 3, max: 9 }),
  nemeses,
});

describe('the fault schedule', () => {
  test('is the same for the same seed, and differs for another seed', async () => {
    await fc.assert(
      fc.property(options, (given) => {
        assert.deepEqual(makeSchedule(given), makeSchedule(given));
        const long = { ...given, seconds: 300 };
        assert.notDeepEqual(makeSchedule({ ...long, seed: (given.seed + 1) % 2 ** 32 }), makeSchedule(long));
      }),
    );
  });

  test('is sorted by time, stays within the duration, and lists every slot once per fault', async () => {
    await fc.assert(
      fc.property(options, (given) => {
        let lastMs = 0;
        for (const { atMs, holdMs, nemesis, order, variant, strength } of makeSchedule(given)) {
          assert.ok(atMs >= lastMs && atMs < given.seconds * 1000);
          lastMs = atMs;
          const { holdMs: range, variants } = FAULTS[nemesis];
          assert.ok(holdMs >= range[0] && holdMs <= range[1]);
          assert.ok(variants.includes(variant));
          assert.ok(strength >= 0 && strength <= 1);
          assert.deepEqual(
            order.toSorted((a, b) => a - b),
            Array.from({ length: given.nodes }, (_, slot) => slot),
          );
        }
      }),
    );
  });

  test('uses every variant of a nemesis before repeating one', () => {
    for (const nemesis of DEFAULT_FAULTS) {
      const { variants } = FAULTS[nemesis];
      const faults = makeSchedule({ seed: 7, seconds: 600, nodes: 5, nemeses: [nemesis] });
      assert.ok(faults.length >= variants.length);
      for (let start = 0; start + variants.length <= faults.length; start += variants.length) {
        const round = faults.slice(start, start + variants.length).map(({ variant }) => variant);
        assert.deepEqual(round.toSorted(), variants.toSorted());
      }
    }
  });

  test('never overlaps two faults of one nemesis', async () => {
    await fc.assert(
      fc.property(options, (given) => {
        const ends = new Map<FaultName, number>();
        for (const { nemesis, atMs, holdMs } of makeSchedule(given)) {
          assert.ok(atMs > (ends.get(nemesis) ?? 0));
          ends.set(nemesis, atMs + holdMs);
        }
      }),
    );
  });

  test('describes a fault by its time, nemesis and victim order', () => {
    const line = describeFault({
      nemesis: 'kill',
      atMs: 12_345,
      holdMs: 800,
      variant: 'majority',
      order: [2, 0, 1],
      strength: 0.5,
    });
    assert.match(line, /^ +12\.3 s +kill +majority +800 ms +order 3 1 2 +strength 0\.50$/);
  });
});
