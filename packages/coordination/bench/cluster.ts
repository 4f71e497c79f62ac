/** Three in-memory nodes in this process, to measure the package without disks and sockets. */
import { ConsensusNodeBuilder } from 'zlayer-consensus';
import { MemHub } from 'zlayer-consensus/network/memory';
import { MemStorage } from 'zlayer-consensus/storage/memory';
import { type Coordination, coordinate, memoryStateMachine } from 'zlayer-coordination';

export interface BenchCluster {
  readonly leader: Coordination;
  readonly follower: Coordination;
  close(): Promise<void>;
}

export async function openCluster(): Promise<BenchCluster> {
  const hub = new MemHub();
  const peers = ['node-1', 'node-2', 'node-3'];
  const nodes = await Promise.all(
    peers.map(async (address, index) => {
      const state = memoryStateMachine();
      const builder = new ConsensusNodeBuilder(index + 1, address);
      const node = await builder.buildWith(new MemStorage(), state, hub.network(address));
      return { node, state };
    }),
  );
  await Promise.all(nodes.map(({ node }) => node.bootstrapIfNeeded({ peers })));
  const all = nodes.map(({ node, state }) => coordinate(node, state));
  const [leader, follower] = all.toSorted((a, b) => Number(b.node.isLeader()) - Number(a.node.isLeader()));
  if (leader === undefined || follower === undefined) {
    throw new Error('expected three nodes');
  }
  const close = async (): Promise<void> => {
    await Promise.all(nodes.map(({ node }) => node.raft.shutdown()));
  };
  return { leader, follower, close };
}
