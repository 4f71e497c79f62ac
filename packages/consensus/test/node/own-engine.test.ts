import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ConsensusNode } from 'zlayer-consensus';
import { MemHub } from 'zlayer-consensus/network/memory';
import { Raft } from 'zlayer-consensus/raft';
import { MemStateMachine, MemStorage } from 'zlayer-consensus/storage/memory';

test('wraps a separately started Raft in a ConsensusNode', async () => {
  const address = 'a:1';
  const stateMachine = new MemStateMachine({
    initialState: () => new Set<string>(),
    apply: (names, name: string) => names.add(name).size,
  });
  const network = new MemHub().network(address);
  const raft = await Raft.start({ nodeId: 1, address, storage: new MemStorage(), stateMachine, network });
  const node = new ConsensusNode<string, number, Set<string>>(raft);
  await node.bootstrapIfNeeded({ peers: [address] });
  assert.equal(await node.propose('one'), 1);
  assert.equal(await node.read((names) => names.has('one')), true);
  assert.equal((await raft.clientWrite('two')).data, 2);
  await node.shutdown();
  await assert.rejects(raft.clientWrite('three'), { code: 'STOPPED' });
});
