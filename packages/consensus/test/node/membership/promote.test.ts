/** The action `promoteLearner`, which the dashboard uses. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addressOf, type KvNode, startCluster } from '../../support/cluster.ts';

function promote(node: KvNode, id: number): Promise<unknown> {
  const identity = { name: 'operator', role: 'admin', address: 'here' } as const;
  const caller = { identity, isAnonymous: false, authorize: undefined };
  return node.raft.runtime.server.handleAction(caller, 'promoteLearner', { id }, {});
}

const NOT_MEMBER = { code: 'MEMBERSHIP', message: 'node 4 is not a member; the members are 1, 2, 3' };

test('promotes a learner through any node, and can be repeated', async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2, 3], learners: [4] });
  for (const id of [2, 1]) {
    await promote(cluster.node(id), 4);
    assert.deepEqual(cluster.node(id).voterIds(), [1, 2, 3, 4]);
  }
});

test('refuses a node that was removed, although that node can be added again with its data', async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2, 3], learners: [4] });
  await cluster.node(1).removeMember(4);
  await assert.rejects(promote(cluster.node(2), 4), NOT_MEMBER);
  assert.deepEqual(cluster.node(1).allMemberIds(), [1, 2, 3]);
  await cluster.node(1).addVoter(4, addressOf(4));
});

test('waits for a learner to catch up, and refuses it if it is removed meanwhile', async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2, 3], learners: [4] });
  const leader = cluster.node(1);
  cluster.isolate(4);
  await leader.propose({ key: 'a', value: 1 });
  const refused = assert.rejects(promote(leader, 4), NOT_MEMBER);
  await leader.propose({ key: 'a', value: 2 });
  assert.deepEqual(leader.learnerIds(), [4]);
  await leader.removeMember(4);
  await refused;
});
