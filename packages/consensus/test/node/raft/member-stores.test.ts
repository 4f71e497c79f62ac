/** The membership records each member's store, however the member was added, so that a replaced disk cannot vote. */
import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { NotLeaderError, PeerRefusedError, UnreachableError } from '../../../src/base/errors.ts';
import type { NodeEvent } from '../../../src/base/telemetry/events.ts';
import type { NodeId } from '../../../src/core/ids.ts';
import type { MembershipChange } from '../../../src/core/membership/membership.ts';
import type { NodeInfo } from '../../../src/node/membership/node-info.ts';
import { addressOf, type Cluster, type KvNode, startCluster } from '../../support/cluster.ts';

const infos = (...ids: NodeId[]): Map<NodeId, NodeInfo> => new Map(ids.map((id) => [id, { addr: addressOf(id) }]));

function assertNamed(cluster: Cluster, by: KvNode, ids: readonly NodeId[]): void {
  const { nodes } = by.metrics().membership.membership;
  assert.deepEqual(
    [...nodes].map(([id, { instanceId }]) => [id, instanceId]),
    ids.map((id) => [id, cluster.node(id).metrics().instanceId]),
  );
}

async function refusalOf(node: KvNode, peer: NodeId): Promise<PeerRefusedError> {
  const isIt = (event: NodeEvent): boolean => event.type === 'peer-refused' && event.peer === peer;
  for await (const event of node.events()) {
    if (isIt(event) && event.type === 'peer-refused' && event.error instanceof PeerRefusedError) {
      return event.error;
    }
  }
  throw new Error('the node stopped');
}

describe('a membership records the store IDs of its members', () => {
  test('when they form the cluster together', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3], isFormed: false });
    await cluster.node(2).raft.initialize(infos(1, 2, 3));
    assertNamed(cluster, cluster.node(2), [1, 2, 3]);
  });

  const ways: readonly (readonly [string, (node: KvNode) => Promise<unknown>])[] = [
    ['addLearner of the engine', ({ raft }) => raft.addLearner(2, { addr: addressOf(2) })],
    ['addLearner', (node) => node.addLearner(2, addressOf(2))],
    ['addVoter', (node) => node.addVoter(2, addressOf(2))],
    ...(['add-nodes', 'add-voters', 'set-nodes', 'replace-all-nodes'] as const).map(
      (type) => [type, ({ raft }: KvNode) => raft.changeMembership({ type, nodes: infos(1, 2) })] as const,
    ),
    [
      'a batch',
      ({ raft }) => {
        const changes: MembershipChange<NodeInfo>[] = [{ type: 'add-nodes', nodes: infos(2) }];
        return raft.changeMembership({ type: 'batch', changes });
      },
    ],
  ];
  for (const [name, add] of ways) {
    test(`when a member is added by ${name}`, async (t) => {
      const cluster = await startCluster(t, { ids: [1], spares: [2] });
      await add(cluster.node(1));
      assertNamed(cluster, cluster.node(1), [1, 2]);
    });
  }

  test('and retains them when an address or metadata changes', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    const { raft } = cluster.node(1);
    await cluster.stop(2);
    // A member whose address is unchanged is not contacted, so it may be down.
    const nodes = new Map([[2, { addr: addressOf(2), metadata: 'b' }]]);
    await raft.changeMembership({ type: 'set-nodes', nodes });
    assertNamed(cluster, cluster.node(1), [1, 2, 3]);
    await cluster.startNode(2, { address: 'moved:1' });
    await raft.changeMembership({ type: 'set-nodes', nodes: new Map([[2, { addr: 'moved:1' }]]) });
    assertNamed(cluster, cluster.node(1), [1, 2, 3]);
  });

  test('and rejects a node that does not respond or has a different store', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3], spares: [4] });
    const { raft } = cluster.node(1);
    const { lastLogIndex } = raft.metrics();
    await cluster.stop(3);
    await cluster.startNode(3, { isNew: true, address: 'new:1' });
    const moved: MembershipChange<NodeInfo> = { type: 'set-nodes', nodes: new Map([[3, { addr: 'new:1' }]]) };
    await assert.rejects(raft.changeMembership(moved), /node 3 is a member with store .*, but runs with store/);
    await cluster.stop(4);
    await assert.rejects(raft.addLearner(4, { addr: addressOf(4) }), UnreachableError);
    await assert.rejects(cluster.node(2).raft.addLearner(4, { addr: addressOf(4) }), NotLeaderError);
    assert.equal(raft.metrics().lastLogIndex, lastLogIndex);
  });
});

/** Node 3 misses a write, then node 1 goes down, and node 2 restarts with an empty disk. */
async function assertNothingIsLost(t: TestContext, form: (cluster: Cluster) => Promise<unknown>): Promise<void> {
  const cluster = await startCluster(t, { ids: [1, 2, 3], isFormed: false });
  await form(cluster);
  await cluster.applied(2);
  await cluster.stop(3);
  await (await cluster.leader([1, 2])).propose({ key: 'paid', value: 'yes' });
  await cluster.stop(1);
  await cluster.stop(2);

  const behind = await cluster.startNode(3);
  const refused = refusalOf(behind, 2);
  const empty = await cluster.startNode(2, { isNew: true });
  assert.equal((await refused).reason, 'instance');
  assert.equal(empty.metrics().lastLogIndex, 0);

  const holder = await cluster.startNode(1);
  assert.equal(await holder.read(() => cluster.value(1, 'paid')), 'yes');
  assert.equal(await behind.read(() => cluster.value(3, 'paid')), 'yes');
}

describe('a disk is replaced while the only other node that has a write is down', () => {
  test('in a cluster that was initialized with all its voters', async (t) => {
    await assertNothingIsLost(t, (cluster) => cluster.node(1).raft.initialize(infos(1, 2, 3)));
  });

  test('in a cluster whose nodes were replaced with set-nodes', async (t) => {
    await assertNothingIsLost(t, async (cluster) => {
      const node = cluster.node(1);
      await node.bootstrap();
      for (const id of [2, 3]) {
        await node.addVoter(id, addressOf(id));
      }
      // Only an address, like openraft's BasicNode.
      await node.raft.changeMembership({ type: 'set-nodes', nodes: infos(2) });
    });
  });
});
