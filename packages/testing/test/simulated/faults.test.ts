/** Tests that the faults of simulated links and disks take effect. Otherwise a simulation would pass without them. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../src/seeded-random.ts';
import { DiskConditions } from '../../src/simulated/disk/disk-conditions.ts';
import { Link, type LinkCondition } from '../../src/simulated/network/link.ts';
import { SimProcess } from '../../src/simulated/time/sim-process.ts';
import { Timeline } from '../../src/simulated/time/timeline.ts';

test('a link has the faults of its current rules, and no others', () => {
  const link = new Link({ from: 1, to: 2 }, new SeededRandom(1), 1);
  const faultsUnder = (condition: LinkCondition): string[] => {
    link.update([{ applies: () => true, condition }]);
    const arrivalsMs = Array.from({ length: 20 }, () => link.arrivalMs(0, 'small'));
    const faults = {
      lost: link.isLost(),
      duplicated: link.isDuplicated(),
      reordered: arrivalsMs.some((ms, position) => ms < (arrivalsMs[position - 1] ?? 0)),
      delayed: arrivalsMs.every((ms) => ms >= 500),
    };
    return Object.entries(faults).flatMap(([name, isSeen]) => (isSeen ? name : []));
  };
  assert.deepEqual(faultsUnder({ lossRate: 1 }), ['lost']);
  assert.deepEqual(faultsUnder({ duplicateRate: 1 }), ['duplicated']);
  assert.deepEqual(faultsUnder({ reorderRate: 0.5 }), ['reordered']);
  assert.deepEqual(faultsUnder({ delayMinMs: 500, delayMaxMs: 600 }), ['delayed']);
});

test('a disk fails the planned operation once, and every write while it is full', () => {
  const operations = ['write', 'sync', 'read'] as const;
  const disk = new DiskConditions(new SeededRandom(1), 0);
  disk.attach(new SimProcess({ timeline: new Timeline(), onSettled: () => {}, startMs: 0, rate: 1, wallOffsetMs: 0 }));
  const failing = () => operations.filter((type) => disk.before({ type, path: '/file', bytes: 8 }) !== null);
  for (const operation of operations) {
    disk.failOnce({ operation, after: 1 });
    assert.deepEqual([failing(), failing(), failing()], [[], [operation], []]);
  }
  disk.setFull(true);
  assert.deepEqual([failing(), failing(), disk.freeBytes], [['write'], ['write'], 0]);
  disk.heal();
  assert.deepEqual([failing(), disk.failures], [[], 5]);
});
