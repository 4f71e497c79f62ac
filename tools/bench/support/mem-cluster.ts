/** A cluster in a single process, with in-memory storage and an in-memory network. */
import { type ConsensusConfig, type ConsensusNode, ConsensusNodeBuilder } from 'zlayer-consensus';
import { MemHub } from 'zlayer-consensus/network/memory';
import { MemStorage } from 'zlayer-consensus/storage/memory';
import { type KvRequest, type KvResponse, type KvStateMachine, kvStateMachine } from './key-value.ts';

export interface MemMember {
  readonly node: ConsensusNode<KvRequest, KvResponse>;
  readonly stateMachine: KvStateMachine;
  readonly storage: MemStorage;
}

export interface MemClusterOptions {
  readonly size: number;
  readonly config?: Partial<ConsensusConfig>;
}

export class MemCluster {
  readonly hub: MemHub = new MemHub();
  readonly #config: Partial<ConsensusConfig>;
  readonly #members: MemMember[] = [];

  /** Resolves when all nodes are voters and the first node is the leader. */
  static async open({ size, config = {} }: MemClusterOptions): Promise<MemCluster> {
    const cluster = new MemCluster(config);
    const first = await cluster.start(1);
    await first.node.bootstrap();
    for (let nodeId = 2; nodeId <= size; nodeId += 1) {
      const { node } = await cluster.start(nodeId);
      await first.node.addVoter(nodeId, node.address);
    }
    return cluster;
  }

  private constructor(config: Partial<ConsensusConfig>) {
    this.#config = config;
  }

  get members(): readonly MemMember[] {
    return this.#members;
  }

  /** Returns the leader with the highest term, because an isolated former leader may not have stepped down yet. */
  leader(): MemMember {
    const leaders = this.#members.filter(({ node }) => node.isLeader());
    const [leader] = leaders.sort((left, right) => termOf(right) - termOf(left));
    if (leader === undefined) {
      throw new Error('the cluster has no leader');
    }
    return leader;
  }

  /** Returns any member other than the leader. */
  follower(): MemMember {
    const leader = this.leader();
    const follower = this.#members.find((member) => member !== leader);
    if (follower === undefined) {
      throw new Error('the cluster has no follower');
    }
    return follower;
  }

  /** Starts a node. It is uninitialized unless `storage` already contains data. */
  async start(nodeId: number, storage: MemStorage = new MemStorage()): Promise<MemMember> {
    const stateMachine = kvStateMachine();
    const address = addressOf(nodeId);
    const node = await new ConsensusNodeBuilder<KvRequest, KvResponse>(nodeId, address)
      .withConfig(this.#config)
      .buildWith(storage, stateMachine, this.hub.network(address));
    const member = { node, stateMachine, storage };
    this.#members.push(member);
    return member;
  }

  /** Stops a node. Its storage can be reused for a restart. */
  async stop(member: MemMember): Promise<void> {
    this.#members.splice(this.#members.indexOf(member), 1);
    await member.node.shutdown();
  }

  async close(): Promise<void> {
    await Promise.all(this.#members.map(({ node }) => node.shutdown()));
  }
}

function termOf({ node }: MemMember): number {
  return node.metrics().currentTerm;
}

function addressOf(nodeId: number): string {
  return `node-${nodeId}:1`;
}
