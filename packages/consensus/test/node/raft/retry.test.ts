import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Deadline } from '../../../src/base/call-options.ts';
import { retry } from '../../../src/rpc/retry.ts';
import { systemClock } from '../../../src/system/system-ports.ts';
import { startCluster } from '../../support/cluster.ts';

test('without a leader nothing is tried until there is one', async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2] });
  await cluster.stop(1);
  const node = cluster.node(2);
  await node.wait().metrics(({ currentLeader }) => currentLeader === null, 'no leader');
  const { runtime } = node.raft;
  const budget = new Deadline(systemClock, {}, 60_000);
  const leaderId = retry({ runtime, budget, mayRetry: () => true }, async () => runtime.leaderHint().leaderId);
  await cluster.startNode(1);
  assert.notEqual(await leaderId, null);
});
