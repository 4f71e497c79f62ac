/** Three complete nodes on one virtual clock, each with a disk that can fail, and a record of acknowledged writes. */

import assert from 'node:assert/strict';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import type { NodeConfig } from '../../src/base/config.ts';
import { ConsensusError, FatalError } from '../../src/base/errors.ts';
import type { NodeEvent } from '../../src/base/telemetry/events.ts';
import type { NodeId } from '../../src/core/ids.ts';
import type { ConsensusNode } from '../../src/node/consensus-node.ts';
import { addressOf, NodeCluster } from '../support/cluster.ts';
import { type Watched, watch } from '../support/fake-node.ts';
import { FakeTime } from '../support/fake-time.ts';
import { FaultDisk } from './fault-disk.ts';

type Node = ConsensusNode<string, number>;
type Machine = MemStateMachine<string[], string, number>;

export interface FaultMember {
  readonly id: NodeId;
  readonly disk: FaultDisk;
  readonly node: Node;
  readonly machine: Machine;
  readonly events: NodeEvent[];
}

const FIRST_ID: NodeId = 1;
const OTHER_IDS: readonly NodeId[] = [2, 3];

const CONFIG: Partial<NodeConfig> = Object.freeze({
  clusterName: 'faults',
  proposeTimeoutMs: 5000,
  rpcTimeoutMs: 500,
  // Snapshots are built only when a test triggers them.
  snapshotLogsSinceLast: 0,
  maxInSnapshotLogToKeep: 0,
});

/** Longer than any timeout of a node. */
const LIMIT_MS = 60_000;

export class FaultCluster extends NodeCluster<FaultMember> {
  readonly time: FakeTime;
  /** The requests whose proposal resolved. */
  readonly acknowledged: string[] = [];
  readonly #random: SeededRandom;
  #requestCount = 0;

  constructor(config: Partial<NodeConfig> = {}, seed: number = 1) {
    const [time, random] = [new FakeTime(), new SeededRandom(seed)];
    super({ ports: { clock: time, timers: time, random }, steppedTime: time, config: { ...CONFIG, ...config } });
    this.time = time;
    this.#random = random;
  }

  /** Bootstraps node 1, which becomes leader, and adds the others as voters. */
  async form(): Promise<void> {
    const { node } = await this.start(FIRST_ID, new FaultDisk());
    await this.run(node.bootstrap());
    for (const id of OTHER_IDS) {
      await this.start(id, new FaultDisk());
      await this.run(node.addVoter(id, addressOf(id)));
    }
    await this.time.until(() => this.#haveConverged());
  }

  get running(): readonly FaultMember[] {
    return this.members.filter(({ node }) => node.metrics().stopped === null);
  }

  /** Starts a node on this disk. Rejects with the node's error if it fails to start. */
  async start(id: NodeId, disk: FaultDisk): Promise<FaultMember> {
    const machine: Machine = new MemStateMachine<string[], string, number>({
      initialState: () => [],
      apply: (requests, request) => requests.push(request),
      timers: this.time,
    });
    const node = await this.build(id, { storage: disk.openStores(this.time), stateMachine: machine });
    const member: FaultMember = { id, disk, node, machine, events: [] };
    this.#collect(member);
    return this.register(member);
  }

  /** Simulates a power failure: I/O in flight never completes, and the shutdown is not awaited. */
  async powerFails({ id, node, disk }: FaultMember): Promise<void> {
    this.isolate(id);
    disk.powerFails(this.#random);
    node.raft.shutdown().catch(() => undefined);
    await this.time.runTurns();
    this.heal(id);
  }

  others({ id }: FaultMember): readonly NodeId[] {
    return this.ids.filter((other) => other !== id);
  }

  followersOf(leader: FaultMember): readonly FaultMember[] {
    return this.members.filter((member) => member !== leader);
  }

  /** Proposes on this node without waiting. The request is added to `acknowledged` if the proposal resolves. */
  propose({ node }: FaultMember, payloadBytes: number = 10): Watched<number> {
    this.#requestCount += 1;
    const request = `${this.#requestCount}:${'x'.repeat(payloadBytes)}`;
    const proposed = node.propose(request, { forward: false });
    proposed.then(
      () => this.acknowledged.push(request),
      () => undefined,
    );
    return watch(proposed);
  }

  /** Performs `count` writes, which must succeed. */
  async write(count: number, among?: readonly NodeId[]): Promise<void> {
    for (let left = count; left > 0; left -= 1) {
      const proposed = this.propose(await this.elected(among));
      await this.time.until(() => proposed.status() !== 'pending', LIMIT_MS);
      assert.equal(proposed.status(), 'fulfilled', 'the cluster does not accept writes');
    }
  }

  /** Waits until all nodes are running and have applied the same entries. */
  async settle(): Promise<void> {
    await this.time.until(() => this.#haveConverged(), LIMIT_MS);
  }

  /** Removes the node, and adds it again with an empty disk. */
  async replace(id: NodeId): Promise<void> {
    const old = this.member(id);
    const others = this.others(old);
    await this.stop(old);
    const { node } = await this.elected(others);
    await this.run(node.removeMember(id));
    await this.start(id, new FaultDisk());
    const { node: leader } = await this.elected(others);
    await this.run(leader.addVoter(id, addressOf(id)));
  }

  /** Returns the acknowledged requests that some node has not applied exactly once. */
  lost(): readonly string[] {
    return this.acknowledged.filter((request) =>
      this.members.some(({ machine }) => machine.state.filter((held) => held === request).length !== 1),
    );
  }

  #haveConverged(): boolean {
    const all = this.members.map(({ node }) => node.metrics());
    const [first] = all;
    return all.every(
      ({ stopped, lastApplied, lastLogIndex }) =>
        stopped === null && lastApplied.index === first?.lastLogIndex && lastLogIndex === first.lastLogIndex,
    );
  }

  #collect({ node, events }: FaultMember): void {
    const read = async (): Promise<void> => {
      for await (const event of node.events()) {
        events.push(event);
      }
    };
    read().catch(() => undefined);
  }
}

/** Formats an error and its causes with their codes. Skips `FatalError`, which only repeats its cause. */
export function causesOf(error: unknown): string {
  const causes: string[] = [];
  for (let next = error; next instanceof Error; next = next.cause) {
    if (next instanceof FatalError) {
      continue;
    }
    causes.push(ConsensusError.is(next) ? `${next.code} ${next.message}` : next.message);
  }
  return causes.join(' <- ');
}
