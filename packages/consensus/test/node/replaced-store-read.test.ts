import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Network } from '../../src/base/ports/network.ts';
import { startCluster } from '../support/cluster.ts';
import { override } from '../support/override.ts';

/**
 * The leader counts a read request as its sender's acknowledgement, without checking the sender's store. That is safe
 * because the read index is at least that of the entry that removed the old store, which never receives later entries.
 */
test('a process whose ID now belongs to another store gets no stale read from a deposed leader', async (t) => {
  let isLeaderSilent = false;
  // The loss is not reported, so the leader still believes that it replicates to node 3.
  const silenced = (network: Network): Network =>
    override(network, {
      connect: (peer, events) => {
        const connection = network.connect(peer, events);
        return override(connection, { send: (message) => isLeaderSilent || connection.send(message) });
      },
    });
  const cluster = await startCluster(t, {
    ids: [1, 2, 3],
    config: { checkQuorum: false },
    adapt: (parts, id) => (id === 1 ? { ...parts, network: silenced(parts.network) } : parts),
  });
  const deposed = cluster.node(1);
  const replaced = cluster.member(3);
  await cluster.applied((await deposed.raft.clientWrite({ key: 'k', value: 'old' })).logId.index);
  replaced.node.raft.runtimeConfig().elect(false);
  cluster.isolate(3);
  await deposed.removeMember(3);
  await cluster.startNode(3, { isNew: true, address: 'new3:1' });
  await deposed.addVoter(3, 'new3:1');

  cluster.hub.heal();
  isLeaderSilent = true;
  cluster.hub.cut('n2:1', 'n1:1');
  cluster.hub.cut('new3:1', 'n1:1');
  await (await cluster.leader([2, 3])).propose({ key: 'k', value: 'new' });
  const read = replaced.node.read(() => replaced.stateMachine.state.get('k'), { timeoutMs: 2000 });
  await assert.rejects(read, { code: 'TIMEOUT', message: /applying the log up to the read position/ });
});
