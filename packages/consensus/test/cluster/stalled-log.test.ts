import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ScriptedPeers } from '../support/scripted-peers.ts';

test('a follower whose leader knows nothing of its log is not ready, until it does', async () => {
  const peers = await new ScriptedPeers().follow();
  const { time, node } = peers;
  const { heartbeatIntervalMs, rpcTimeoutMs, electionTimeoutMaxMs } = node.runtime.context.config;
  const hear = async (commitIndex: number, forMs: number): Promise<readonly string[]> => {
    for (let ms = 0; ms < forMs; ms += heartbeatIntervalMs) {
      peers.receive(2, {
        type: 'heartbeat-request',
        term: 5,
        epoch: 1,
        round: 1,
        commitIndex,
        leaderCommitIndex: 0,
        acknowledged: { term: 0, index: 0 },
        recovery: null,
        clusterClockMs: 0,
      });
      await time.advance(heartbeatIntervalMs);
    }
    // The scripted leader commits nothing in its term, so the follower never catches up.
    return node.runtime.context.health.read().reasons.flatMap(({ code }) => (code === 'CATCHING_UP' ? [] : [code]));
  };
  const patienceMs = Math.max(rpcTimeoutMs, electionTimeoutMaxMs);
  assert.deepEqual(await hear(0, patienceMs / 2), [], 'a new leader has to find out first');
  assert.deepEqual(await hear(0, patienceMs), ['LOG_STALLED']);
  assert.deepEqual(await hear(1, 2 * heartbeatIntervalMs), []);
});
