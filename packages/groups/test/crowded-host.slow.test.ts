/** Effects on a host that is close to `maxAwakeGroups`. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { TestHosts } from './support/test-hosts.ts';

/** Starts a host with 16 slots, of which `busyCount` run effects without a pause. */
async function start(busyCount: number) {
  const finished = new Set<string>();
  const { command, effect, define } = appBuilder(() => ({}));
  const work = effect({
    concurrency: 1,
    async run(key: string): Promise<void> {
      await new Promise<void>((resolve) => hosts.machine(1).running?.process.setTimer(500, resolve));
      finished.add(key);
    },
  });
  const order = command({
    run(_state, { key, count }: { key: string; count: number }, { emit }) {
      for (let number = 0; number < count; number += 1) {
        emit(work, key);
      }
    },
  });
  const kinds = { worker: define({ commands: { order }, effects: { work } }) };
  const hosts = await TestHosts.start({ kinds, hostCount: 1, maxAwakeGroups: 16 });
  const emit = (key: string, count: number) => hosts.host(1).group('worker', key).commands.order({ key, count });
  for (let number = 0; number < busyCount; number += 1) {
    await hosts.run(emit(`busy-${number}`, 200));
  }
  return { hosts, finished, emit };
}

// Five calls at once need more than the three free slots, so some wakes are refused and repeated.
for (const arrival of ['in turn', 'at once']) {
  test(`no effect starves if 13 groups run effects constantly, and five more are called ${arrival}`, async () => {
    const { hosts, finished, emit } = await start(13);
    const keys = ['a', 'b', 'c', 'd', 'e'];
    for (const some of arrival === 'at once' ? [keys] : keys.map((key) => [key])) {
      await hosts.run(Promise.all(some.map((key) => emit(key, 1))));
    }
    await hosts.until(() => keys.every((key) => finished.has(key)), 'the effects of the five groups', 20_000);
    await hosts.advance(10_000);
    finished.clear();
    await hosts.until(() => finished.size === 13, 'further effects of all busy groups', 20_000);
  });
}

test('a call that finds every slot taken by effects is told to raise maxAwakeGroups', async () => {
  const { hosts, emit } = await start(16);
  await assert.rejects(hosts.run(emit('a', 1)), {
    code: 'BUSY',
    limit: 'maxAwakeGroups',
    message: /host 1.*raise maxAwakeGroups/,
  });
});
