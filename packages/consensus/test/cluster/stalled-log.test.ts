import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../src/base/retry.ts';
import { addressOf, type MemberParts, startCluster } from '../support/cluster.ts';
import { override } from '../support/override.ts';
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

test('does not report LOG_STALLED during or after a long transfer of a snapshot', async (t) => {
  const slowly = ({ snapshotStore, ...parts }: MemberParts): MemberParts => ({
    ...parts,
    snapshotStore: override(snapshotStore, {
      async create(...args) {
        const writer = await snapshotStore.create(...args);
        return override(writer, {
          write: (bytes) => sleep(cluster.ports.timers, 500).then(() => writer.write(bytes)),
        });
      },
    }),
  });
  const cluster = await startCluster(t, {
    ids: [1],
    spares: [2],
    config: { snapshotChunkBytes: 1024 },
    adapt: (parts, id) => (id === 2 ? slowly(parts) : parts),
  });
  await cluster.node(1).propose({ key: 'a', value: 'x'.repeat(40_000) });
  const { clock, timers } = cluster.ports;
  const startMs = clock.nowMs();
  await cluster.node(1).addLearner(2, addressOf(2), { timeoutMs: 60_000 });
  assert.ok(clock.nowMs() - startMs > 15_000);
  await sleep(timers, 1000);
  const messages = cluster.node(2).raft.runtime.registry.history.map(({ message }) => message);
  assert.doesNotMatch(messages.join('\n'), /LOG_STALLED|no entries/);
});
