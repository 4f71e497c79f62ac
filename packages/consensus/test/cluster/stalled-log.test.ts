import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ScriptedPeers } from '../support/scripted-peers.ts';

test('reports LOG_STALLED on a follower until the leader has matched its log', async () => {
  const peers = await new ScriptedPeers().follow();
  const { time, node } = peers;
  const { heartbeatIntervalMs, rpcTimeoutMs, electionTimeoutMaxMs } = node.runtime.env.config;
  const receiveHeartbeats = async (commitIndex: number, forMs: number): Promise<readonly string[]> => {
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
    return node.runtime.health.read().reasons.flatMap(({ code }) => (code === 'CATCHING_UP' ? [] : [code]));
  };
  const timeoutMs = Math.max(rpcTimeoutMs, electionTimeoutMaxMs);
  assert.deepEqual(await receiveHeartbeats(0, timeoutMs / 2), [], 'a new leader needs time to match the log');
  assert.deepEqual(await receiveHeartbeats(0, timeoutMs), ['LOG_STALLED']);
  assert.deepEqual(await receiveHeartbeats(1, 2 * heartbeatIntervalMs), []);
});
