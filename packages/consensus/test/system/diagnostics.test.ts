import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { test } from 'node:test';
import { startCluster } from '../support/cluster.ts';

test('a subscriber in the process hears the events of its nodes', async (t) => {
  const heard: unknown[] = [];
  const listener = (message: unknown): void => void heard.push(message);
  subscribe('zlayer-consensus:event', listener);
  t.after(() => unsubscribe('zlayer-consensus:event', listener));
  const cluster = await startCluster(t, { ids: [7] });
  await cluster.stop(7);
  assert.deepEqual(heard.at(-1), { nodeId: 7, event: { type: 'stopped', error: null } });
});
