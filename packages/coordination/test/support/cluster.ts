/**
 * Whole nodes in one process, with real elections. Only leases live by time that the test moves, each node by a clock of
 * its own.
 */
import type { TestContext } from 'node:test';
import { type ConsensusNode, ConsensusNodeBuilder } from 'zlayer-consensus';
import { MemHub } from 'zlayer-consensus/network/memory';
import { MemStorage } from 'zlayer-consensus/storage/memory';
import { type Coordination, coordinate } from '../../src/client/coordination.ts';
import type { Request, Response } from '../../src/core/requests.ts';
import { memoryStateMachine } from '../../src/memory/memory-state-machine.ts';
import type { CoordinationStateMachine } from '../../src/state-machine/coordination-state-machine.ts';
import { HandTime } from './hand-time.ts';

export interface Member {
  readonly id: number;
  readonly node: ConsensusNode<Request, Response>;
  readonly state: CoordinationStateMachine;
  readonly time: HandTime;
  readonly keys: Coordination;
}

/** Patient: on a busy machine a leader that is lost for no reason would fail a test. */
const CONFIG = { heartbeatIntervalMs: 100, electionTimeoutMinMs: 1500, electionTimeoutMaxMs: 2000 };

export class Cluster {
  readonly hub: MemHub = new MemHub();
  readonly members: readonly Member[];

  private constructor(hub: MemHub, members: readonly Member[]) {
    this.hub = hub;
    this.members = members;
  }

  /** Three nodes, stopped when the test ends. */
  static async start(t: TestContext): Promise<Cluster> {
    const hub = new MemHub();
    const members = await Promise.all([1, 2, 3].map((id) => startMember(hub, id)));
    const cluster = new Cluster(hub, members);
    t.after(async () => {
      hub.heal();
      // As a crash would: nobody hands over to those who stop, too.
      await Promise.all(members.map(({ node }) => node.raft.shutdown()));
    });
    const peers = members.map(({ node }) => node.address);
    await Promise.all(members.map(({ node }) => node.bootstrapIfNeeded({ peers })));
    return cluster;
  }

  /** The first of these that leads, once there is one. */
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

  /** A leader and the others. */
  async roles(): Promise<readonly [leader: Member, second: Member, third: Member]> {
    const leader = await this.leader();
    const [second, third] = this.members.filter((member) => member !== leader);
    if (second === undefined || third === undefined) {
      throw new Error('a cluster has three members');
    }
    return [leader, second, third];
  }
}

async function startMember(hub: MemHub, id: number): Promise<Member> {
  const state = memoryStateMachine();
  const address = `n${id}:1`;
  const node = await new ConsensusNodeBuilder(id, address)
    .withConfig(CONFIG)
    .buildWith(new MemStorage(), state, hub.network(address));
  const time = new HandTime();
  return { id, node, state, time, keys: coordinate(node, state, { clock: time, timers: time }) };
}
