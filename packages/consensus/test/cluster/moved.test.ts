/** Members that restart with their data at new addresses find each other, and no other node takes their place. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { UnreachableError } from '../../src/base/errors.ts';
import type { NodeId } from '../../src/core/ids.ts';
import { type Cluster, SILENT, startCluster, writeMany } from '../support/cluster.ts';
import { basicNode, drive } from '../support/fake-node.ts';
import { ScriptedPeers } from '../support/scripted-peers.ts';

const newAddress = (id: NodeId): string => `moved-${id}:1`;
const PEERS = [1, 2, 3].map(newAddress);

/** Restarts the node at a new address. */
async function move(cluster: Cluster, id: NodeId): Promise<void> {
  await cluster.startNode(id, { address: newAddress(id) });
}

function addressesOf(cluster: Cluster, id: NodeId): readonly string[] {
  const { nodes } = cluster.node(id).metrics().membership.membership;
  return [...nodes].sort(([a], [b]) => a - b).map(([, { addr }]) => addr);
}

async function knows(cluster: Cluster, id: NodeId, addresses: readonly string[]): Promise<void> {
  const isKnown = (): boolean => addressesOf(cluster, id).join() === addresses.join();
  await cluster.node(id).wait().metrics(isKnown, 'the new addresses in the membership');
}

describe('members that moved', () => {
  test('elect a leader after all of them moved, and record the new addresses in the log', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    await writeMany(cluster.node(1), 3);
    for (const id of [1, 2, 3]) {
      await cluster.stop(id);
    }
    for (const id of [1, 2, 3]) {
      await move(cluster, id);
    }
    for (const id of [1, 2, 3]) {
      assert.equal(await cluster.node(id).bootstrapIfNeeded({ peers: PEERS }), false);
    }
    await cluster.leader();
    assert.equal(await cluster.node(3).propose({ key: 'k', value: 4 }), 3);
    for (const id of [1, 2, 3]) {
      await knows(cluster, id, PEERS);
    }
    // The log now has the addresses, so this node needs no peer list.
    await cluster.stop(2);
    await move(cluster, 2);
    assert.equal(await cluster.node(2).propose({ key: 'k', value: 5 }), 4);
  });

  test('are reported in the log if the leader cannot record their addresses', { timeout: 10_000 }, async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    const { group, env } = cluster.node(1).raft.runtime;
    const logged = Promise.withResolvers<void>();
    t.mock.method(group.changes, 'changeMembership', () => Promise.reject(new Error('no quorum')));
    t.mock.method(env.logger, 'warn', (_fields: object, message: string) => {
      if (message.startsWith('failed to record')) {
        logged.resolve();
      }
    });
    await cluster.stop(3);
    await move(cluster, 3);
    await logged.promise;
  });

  test('are found without a peer list by a leader that did not move', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    for (const id of [2, 3]) {
      await cluster.stop(id);
    }
    for (const id of [2, 3]) {
      await move(cluster, id);
    }
    await cluster.leader();
    await cluster.node(3).propose({ key: 'k', value: 1 });
    await knows(cluster, 1, ['n1:1', newAddress(2), newAddress(3)]);
  });

  test('are found by a leader that joined while they were down', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3], spares: [4] });
    await cluster.stop(3);
    await cluster.node(1).addVoter(4, 'n4:1');
    await cluster.node(1).transferLeadership(4);
    await move(cluster, 3);
    await cluster.node(3).wait().currentLeader(4);
    await knows(cluster, 4, ['n1:1', 'n2:1', newAddress(3), 'n4:1']);
  });

  test('are found even if their log is still empty', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2], spares: [3] });
    cluster.hub.filter(({ to }, { type }) => (to === 3 && type === 'append-request' ? 'drop' : 'deliver'));
    await cluster.node(1).addLearner(3, 'n3:1', { blocking: false });
    await cluster.node(3).wait().currentLeader(1);
    await cluster.stop(3);
    await move(cluster, 3);
    cluster.heal();
    assert.equal(await cluster.node(3).bootstrapIfNeeded({ peers: ['n1:1', 'n2:1', newAddress(3)] }), false);
    await knows(cluster, 3, ['n1:1', 'n2:1', newAddress(3)]);
  });

  test('learn the addresses of the others from a peer that they can reach', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    for (const id of [1, 2, 3]) {
      await cluster.stop(id);
    }
    for (const id of [1, 2, 3]) {
      await move(cluster, id);
    }
    cluster.node(1).raft.runtimeConfig().elect(false);
    for (const id of [2, 3]) {
      await cluster.node(id).bootstrapIfNeeded({ peers: [newAddress(1), newAddress(id)] });
    }
    await cluster.leader([2, 3]);
    for (const id of [2, 3]) {
      await knows(cluster, id, PEERS);
    }
  });

  test('update their own address in a single-node cluster', async (t) => {
    const cluster = await startCluster(t, { ids: [1], spares: [2] });
    await cluster.stop(1);
    await move(cluster, 1);
    await knows(cluster, 1, [newAddress(1)]);
    await cluster.node(1).addVoter(2, 'n2:1');
  });

  test('keep the old address, and log a warning, if the configured address is wrong', async (t) => {
    const warnings: string[] = [];
    const cluster: Cluster = await startCluster(t, {
      ids: [],
      // Node 1 announces a new address, but still listens at the old one.
      adapt: (parts, id) => (id === 1 ? { ...parts, network: cluster.hub.network('n1:1') } : parts),
      logger: { ...SILENT, warn: (_fields, message) => void warnings.push(message) },
    });
    for (const id of [1, 2]) {
      await cluster.startNode(id);
    }
    await cluster.node(1).bootstrap();
    await cluster.node(1).addVoter(2, 'n2:1');
    await cluster.stop(1);
    await move(cluster, 1);
    await cluster.node(1).propose({ key: 'k', value: 1 });
    assert.deepEqual(addressesOf(cluster, 2), ['n1:1', 'n2:1']);
    assert.ok(
      warnings.some((text) => /^node 2 cannot reach node 1 at moved-1:1/.test(text)),
      warnings.join(),
    );
  });

  test('are found if they moved before the leader first contacted them', async (t) => {
    const cluster = await startCluster(t, { ids: [1], spares: [2] });
    cluster.hub.filter(() => 'drop');
    await cluster.node(1).addLearner(2, 'n2:1', { blocking: false });
    await cluster.stop(2);
    await move(cluster, 2);
    cluster.hub.filter(null);
    assert.equal(await cluster.node(2).bootstrapIfNeeded({ peers: ['n1:1', newAddress(2)] }), false);
    assert.deepEqual(cluster.node(2).learnerIds(), [2]);
  });

  test('are identified by their store, so that a node with the same ID and another store is ignored', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    await writeMany(cluster.node(1), 1);
    for (const id of [1, 2, 3]) {
      await cluster.stop(id);
    }
    for (const id of [1, 2]) {
      await move(cluster, id);
    }
    await cluster.startNode(3, { address: newAddress(3), isNew: true });
    for (const id of [1, 2]) {
      await cluster.node(id).bootstrapIfNeeded({ peers: PEERS });
    }
    const leader = await cluster.leader([1, 2]);
    await knows(cluster, leader.nodeId, [newAddress(1), newAddress(2), 'n3:1']);
    assert.equal(cluster.node(3).isInitialized(), false);
  });

  test('keep their address while they respond there, because the other process may use a copy of the store', async () => {
    const { node, network, time } = await new ScriptedPeers().lead();
    const second = { nodeId: 2, instanceId: basicNode(2).instanceId };
    const signal = new AbortController().signal;
    const identity = { ...network.inbound.identity(), ...second, startId: 'any' };
    const places = new Set(['n2:1', 'elsewhere:1']);
    network.onHandshake = async (addr) => {
      if (places.has(addr)) {
        return identity;
      }
      throw new UnreachableError(addr, 'connection refused');
    };
    const lines = network.connections.length;
    await drive(time, network.inbound.callBack({ ...second, addr: 'elsewhere:1' }, { signal }));
    assert.equal(network.connections.length, lines);
    places.delete('n2:1');
    await drive(time, network.inbound.callBack({ ...second, addr: 'elsewhere:1' }, { signal }));
    assert.deepEqual(network.to(2).peer, { ...second, addr: 'elsewhere:1' });
    assert.equal(node.isLeader, true);
  });

  test('are not polled by the leader at every former address', async () => {
    const { node, network, time } = await new ScriptedPeers().lead();
    // This address in a peer's list keeps the leader searching.
    node.runtime.movedMembers.hint(['unused:1']);
    const second = { ...network.inbound.identity(), nodeId: 2, instanceId: basicNode(2).instanceId, startId: 'any' };
    let answers = 0;
    let probed: string[] = [];
    network.onHandshake = async (addr) => {
      probed.push(addr);
      if (addr !== 'n2:1') {
        throw new UnreachableError(addr, 'connection refused');
      }
      answers += 1;
      const introduction = { ...second, addresses: [`place-${answers}-of-3:1`] };
      return introduction;
    };
    await time.until(() => answers >= 20, 3_600_000);
    probed = [];
    await time.until(() => answers >= 30, 3_600_000);
    assert.ok(probed.length < 50, `${probed.length} handshakes for 10 responses`);
    assert.ok(probed.includes('place-21-of-3:1'));
  });
});
