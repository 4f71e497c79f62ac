import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { Cluster } from '../support/cluster.ts';

const SHORT = { ttlMs: 3000 };

test('a task that obeys its signal by throwing, as the calls of Node.js do, runs again when it may', async (t) => {
  const cluster = await Cluster.start(t);
  const [, { keys, time }] = await cluster.roles();
  type Task = (signal: AbortSignal) => Promise<void>;
  for (const run of [
    (task: Task) => keys.leaderTask('lock', SHORT, ({ signal }) => task(signal)),
    (task: Task) => keys.register('key', '', SHORT, task),
  ]) {
    let runs = 0;
    await run(async (signal) => {
      runs += 1;
      if (runs > 1) {
        return;
      }
      time.stall(SHORT.ttlMs);
      time.advance(1);
      // The pause before the next attempt.
      void time.whenSet(1000).then(() => time.advance(1000));
      await once(new EventTarget(), 'never', { signal });
    });
    assert.equal(runs, 2);
  }
});
