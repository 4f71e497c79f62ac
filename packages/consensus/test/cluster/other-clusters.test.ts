/** A node discovers through handshakes that it was removed, or that a second cluster exists. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type KvNode, startCluster } from '../support/cluster.ts';

async function rejectionIn(node: KvNode): Promise<string> {
  for await (const event of node.events()) {
    if (event.type === 'peer-refused') {
      return event.error.message;
    }
  }
  return '';
}

test('detects a second cluster with the same name through the peer list, as after a restore on every node', async (t) => {
  const cluster = await startCluster(t, { ids: [], spares: [1, 2] });
  const nodes = [1, 2].map((id) => cluster.node(id));
  for (const node of nodes) {
    await node.bootstrap();
  }
  const rejections = nodes.map(rejectionIn);
  for (const node of nodes) {
    assert.equal(await node.bootstrapIfNeeded({ peers: ['n1:1', 'n2:1'] }), false);
  }
  for (const rejection of rejections) {
    assert.match(
      await rejection,
      /there are two clusters 'test'.*find out which cluster has your writes.*remove their data/,
    );
  }
});

test('reports NOT_MEMBER on a node that was removed while it was down, and recovers when it is added again', async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2, 3] });
  await cluster.stop(3);
  await cluster.node(1).removeMember(3);
  // The leader that removed the node would still notify it.
  await cluster.node(1).transferLeadership(2);
  await cluster.startNode(3);
  const node = cluster.node(3);
  const reason = (): string | undefined => node.health().reasons.find(({ code }) => code === 'NOT_MEMBER')?.message;
  await node.wait().metrics(() => reason() !== undefined, 'the node to learn that it was removed');
  assert.match(reason() ?? '', /the cluster has the members 1, 2, according to node [12] at n[12]:1/);
  await cluster.node(2).addVoter(3, 'n3:1');
  await node.wait().metrics(() => node.health().ready, 'the node to serve again');
});
