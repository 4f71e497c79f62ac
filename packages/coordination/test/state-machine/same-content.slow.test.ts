import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Random } from '../../../../test/support/random.ts';
import type { WatchedRevision } from '../../src/watch/watcher.ts';
import { bytes } from '../support/bytes.ts';
import { backends, Machine } from '../support/machines.ts';
import { randomRange, randomRequest } from '../support/random-requests.ts';

const ALL = { key: bytes('\0'), end: bytes('\0') };

/** Returns all observable state: the keys and changes of each retained revision, and the leases. */
async function contentOf({ state }: Machine): Promise<object> {
  const { newest, oldest } = state.revisions;
  const revisions = Array.from({ length: newest - oldest + 1 }, (_, count) => oldest + count);
  const keys = revisions.map((revision) => state.range({ type: 'range', ...ALL, revision }));
  const changes: WatchedRevision[] = [];
  const watched = state.watch({ ...ALL, fromRevision: oldest, withPrevious: true });
  while (changes.at(-1)?.revision !== newest) {
    changes.push((await watched.next()).value);
  }
  await watched.return?.();
  const leases = [-1n, 1n, 2n, 3n].map((lease) => state.lease(lease));
  return { keys, changes, leases };
}

describe('the in-memory and on-disk state machines', () => {
  for (const seed of [1, 2, 3]) {
    test(`return the same responses and hold the same contents before and after a snapshot, seed ${seed}`, async (t) => {
      const random = new Random(seed);
      const open = () => Promise.all([Machine.open(backends.memory()), Machine.open(backends.disk())]);
      const [[memory, disk], copies] = [await open(), await open()];
      t.after(() => Promise.all([memory, disk, ...copies].map((machine) => machine.end())));
      for (let step = 0; step < 400; step += 1) {
        const { newest } = memory.state.revisions;
        const requests = [randomRequest(random, newest), randomRange(random, newest)];
        assert.deepEqual(await disk.apply(...requests), await memory.apply(...requests), `step ${step}`);
      }
      const content = await contentOf(memory);
      assert.deepEqual(await contentOf(disk), content);
      await Promise.all([copies[0].copy(memory), copies[1].copy(disk)]);
      for (const copy of copies) {
        assert.deepEqual(await contentOf(copy), content);
      }
    });
  }
});

test('reads the current value of a setting after a change and after a snapshot', async (t) => {
  const [leader, follower] = [await Machine.open(backends.memory()), await Machine.open(backends.memory())];
  t.after(() => Promise.all([leader.end(), follower.end()]));
  const values = () => [leader, follower].map(({ state }) => state.setting('a').value);
  assert.deepEqual(values(), [null, null]);
  await leader.apply({ type: 'setting', name: 'a', version: 0, value: 1 });
  await follower.copy(leader);
  assert.deepEqual(values(), [1, 1]);
});
