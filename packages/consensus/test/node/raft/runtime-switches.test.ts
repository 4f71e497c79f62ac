import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Status } from '../../../src/core/status.ts';
import { startCluster } from '../../support/cluster.ts';

describe('runtime switches', () => {
  test('start as configured, so a restarted single voter does not elect itself', async (t) => {
    const config = { enableTick: false, enableHeartbeat: false, enableElect: false };
    const { raft } = await (await startCluster(t, { ids: [1], config })).restart(1);
    const switches = await raft.withRaftState(Status.stateOf);
    const { tickEnabled, heartbeatEnabled, electEnabled } = switches;
    assert.deepEqual([tickEnabled, heartbeatEnabled, electEnabled], [false, false, false]);
    raft.runtimeConfig().tick(true);
    await raft.trigger().heartbeat();
    assert.equal(raft.metrics().state, 'follower');
    raft.runtimeConfig().elect(true);
    await raft.wait().state('leader');
  });

  test('no node campaigns while elections are off, and the node that enables them wins', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    const { currentTerm } = cluster.node(1).metrics();
    for (const id of cluster.ids) {
      cluster.node(id).raft.runtimeConfig().elect(false);
    }
    cluster.isolate(1);
    // The leader steps down after an election timeout without a quorum. The others would have campaigned by then.
    await cluster.node(1).wait().state('follower');
    for (const id of [2, 3]) {
      const { state, currentTerm: term } = cluster.node(id).metrics();
      assert.deepEqual([state, term], ['follower', currentTerm]);
    }
    cluster.node(2).raft.runtimeConfig().elect(true);
    const { currentTerm: newTerm } = await cluster.node(2).wait().state('leader');
    assert.ok(newTerm > currentTerm);
    await cluster.node(3).wait().currentLeader(2);
  });

  test('no heartbeats are sent while ticks are off, but proposals are replicated', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3], config: { heartbeatIntervalMs: 10 } });
    const leader = cluster.node(1);
    for (const id of cluster.ids) {
      cluster.node(id).raft.runtimeConfig().tick(false);
    }
    await leader.propose({ key: 'a', value: 0 });
    const rounds = new Set<number>();
    cluster.hub.filter((_envelope, message) => {
      if (message.type === 'heartbeat-request') {
        rounds.add(message.round);
      }
      return 'deliver';
    });
    const endMs = cluster.ports.clock.nowMs() + 100;
    let value = 0;
    while (cluster.ports.clock.nowMs() < endMs) {
      value += 1;
      await leader.propose({ key: 'a', value });
    }
    await cluster.applied(leader.metrics().lastLogIndex);
    // A commit notification repeats the last round number, whereas a heartbeat would start a new round.
    assert.ok(rounds.size <= 1, `rounds ${[...rounds].join(', ')}`);
    assert.equal(cluster.value(3, 'a'), value);
    for (const id of cluster.ids) {
      cluster.node(id).raft.runtimeConfig().tick(true);
    }
    await leader.ensureLinearizable();
    assert.ok(rounds.size >= 2);
  });
});
