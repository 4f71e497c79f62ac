/**
 * Complete nodes in one process, in virtual time that runs freely. The coordination layer runs on manual clocks, one
 * per node.
 */
import type { TestContext } from 'node:test';
import { type ConsensusNode, ConsensusNodeBuilder } from 'zlayer-consensus';
import { MemHub } from 'zlayer-consensus/network/memory';
import { MemStorage } from 'zlayer-consensus/storage/memory';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import { type VirtualPorts, virtualPorts } from '../../../consensus/test/support/fake-ports.ts';
import { type Coordination, coordinate } from '../../src/client/coordination.ts';
import type { Request, Response } from '../../src/core/requests.ts';
import type { CoordinationStateMachine } from '../../src/state-machine/coordination-state-machine.ts';
import { memoryStateMachine } from '../../src/state-machine/memory-state-machine.ts';

export interface Member {
  readonly id: number;
  readonly node: ConsensusNode<Request, Response>;
  readonly state: CoordinationStateMachine;
  readonly time: FakeTime;
  readonly keys: Coordination;
}

const CONFIG = { heartbeatIntervalMs: 100, electionTimeoutMinMs: 1500, electionTimeoutMaxMs: 2000 };

export class Cluster {
  readonly hub: MemHub = new MemHub();
  readonly members: readonly Member[];

  private constructor(hub: MemHub, members: readonly Member[]) {
    this.hub = hub;
    this.members = members;
  }

  /** Starts three nodes, which stop when the test ends. */
  static async start(t: TestContext): Promise<Cluster> {
    const hub = new MemHub();
    const members = await Promise.all([1, 2, 3].map((id) => startMember(hub, id, virtualPorts(t))));
    const cluster = new Cluster(hub, members);
    t.after(async () => {
      hub.heal();
      // Stop without a leadership transfer, since all nodes are stopping.
      await Promise.all(members.map(({ node }) => node.raft.shutdown()));
    });
    const peers = members.map(({ node }) => node.address);
    await Promise.all(members.map(({ node }) => node.bootstrapIfNeeded({ peers })));
    return cluster;
  }

  /** Resolves with the first of these members that is the leader. */
  async leader(among: readonly Member[] = this.members): Promise<Member> {
    const abort = new AbortController();
    const { signal } = abort;
    try {
      return await Promise.any(
        among.map(async (member) => {
          await member.node.wait(undefined, { signal }).metrics(() => member.node.isLeader());
          return member;
        }),
      );
    } finally {
      abort.abort();
    }
  }

  /** Resolves with the leader and the two followers. */
  async roles(): Promise<readonly [leader: Member, second: Member, third: Member]> {
    const leader = await this.leader();
    const [second, third] = this.members.filter((member) => member !== leader);
    if (second === undefined || third === undefined) {
      throw new Error('expected three members');
    }
    return [leader, second, third];
  }
}

async function startMember(hub: MemHub, id: number, ports: VirtualPorts): Promise<Member> {
  const state = memoryStateMachine(ports);
  const address = `n${id}:1`;
  const node = await new ConsensusNodeBuilder(id, address)
    .withConfig(CONFIG)
    .withPorts(ports)
    .buildWith(new MemStorage(), state, hub.network(address));
  const time = new FakeTime({ immediates: 'real' });
  return { id, node, state, time, keys: coordinate(node, state, { clock: time, timers: time, random: ports.random }) };
}
