import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Rebuilds } from '../../src/snapshot/rebuilds.ts';

const DAMAGE = new Error('a row is damaged');

/** Each attempt takes `tookMs`. */
function makeKit(tookMs: number) {
  const kit = { nowMs: 0, attempts: 0, isDamaged: true, told: [] as unknown[] };
  const rebuilds = new Rebuilds({
    clock: { nowMs: () => kit.nowMs },
    pauseMinMs: 100,
    async rebuild() {
      kit.attempts += 1;
      kit.nowMs += tookMs;
      assert.ok(!kit.isDamaged, DAMAGE);
    },
    onFailing: (error) => kit.told.push(error),
  });
  return Object.assign(kit, { rebuilds });
}

for (const [tookMs, pauseMs] of [
  [1, 100],
  [1000, 4000],
] as const) {
  test(`a build for a peer that failed after ${tookMs} ms is tried again after ${pauseMs} ms, and then told of`, async () => {
    const kit = makeKit(tookMs);
    await assert.rejects(kit.rebuilds.ask(), DAMAGE);
    kit.nowMs += pauseMs - 1;
    await assert.rejects(kit.rebuilds.ask(), DAMAGE);
    assert.deepEqual([kit.attempts, kit.told], [1, []]);
    kit.nowMs += 1;
    await assert.rejects(kit.rebuilds.ask(), DAMAGE);
    assert.deepEqual([kit.attempts, kit.told], [2, [DAMAGE]]);
  });
}

test('builds count as failing until one succeeds, or no peer asks any more', async () => {
  const kit = makeKit(1);
  await assert.rejects(kit.rebuilds.ask(), DAMAGE);
  kit.nowMs += 99;
  assert.equal(kit.rebuilds.isFailing, true);
  kit.nowMs += 1;
  assert.equal(kit.rebuilds.isFailing, false);
  kit.isDamaged = false;
  await kit.rebuilds.ask();
  assert.equal(kit.rebuilds.isFailing, false);
});
