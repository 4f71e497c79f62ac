import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { CachedDisk } from '../power/cached-disk.ts';

const SECTORS = 16;
const filled = (value: number): Uint8Array => new Uint8Array(512 * SECTORS).fill(value);

test('keeps flushed sectors and a subset of unflushed ones after a power cut, and drops later writes', () => {
  const losses = new Set<number>();
  for (let seed = 1; seed <= 20; seed += 1) {
    const disk = new CachedDisk();
    disk.write(0, filled(1));
    disk.flush();
    disk.write(0, filled(2));
    assert.deepEqual(disk.read(0, 512 * SECTORS), filled(2));
    const lost = disk.cutPower(new SeededRandom(seed));
    disk.write(0, filled(3));
    disk.flush();
    disk.restart();
    const survivors = disk.read(0, 512 * SECTORS);
    const sectorsOf = (value: number): number => survivors.filter((byte) => byte === value).length / 512;
    assert.deepEqual([sectorsOf(1), sectorsOf(2)], [lost, SECTORS - lost]);
    losses.add(lost);
  }
  assert.ok(losses.has(SECTORS) && losses.size > 2, `sectors lost: ${[...losses]}`);
});
