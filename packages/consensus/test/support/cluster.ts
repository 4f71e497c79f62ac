/**
 * The harness for complete nodes in one process. `NodeCluster` owns their network, time and directory, builds them,
 * finds their leader and stops them. A subclass chooses the stores and the state machine.
 *
 * Most tests call `startCluster`, which has a key-value state and in-memory stores. It runs in virtual time with seeded
 * randomness, so a test takes the same course on every machine.
 */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import { FaultHub } from '../../../testing/src/fault-hub/fault-hub.ts';
import {
  type ApplyContext,
  MemLogStore,
  MemSnapshotStore,
  MemStateMachine,
} from '../../src/adapters/storage/memory/index.ts';
import type { NodeConfig } from '../../src/base/config.ts';
import type { Clock, Random, Timers } from '../../src/base/ports/clock.ts';
import type { LogStore } from '../../src/base/ports/log-store.ts';
import type { Network } from '../../src/base/ports/network.ts';
import type { SnapshotStore } from '../../src/base/ports/snapshot-store.ts';
import type { StateMachine } from '../../src/base/ports/state-machine.ts';
import type { Logger } from '../../src/base/ports/telemetry.ts';
import { systemClock, systemRandom, systemTimers } from '../../src/base/system/system-ports.ts';
import { withTuning } from '../../src/base/tuning.ts';
import type { NodeId } from '../../src/core/ids.ts';
import type { ConsensusNode } from '../../src/node/consensus-node.ts';
import { ConsensusNodeBuilder } from '../../src/node/consensus-node-builder.ts';
import { virtualPorts } from './fake-ports.ts';
import type { FakeTime } from './fake-time.ts';

export interface ClusterPorts {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
}

/** For tests that use sockets, files or processes. Their nodes wait long enough to keep their leader on a busy machine. */
export const REAL_TIME: ClusterPorts = Object.freeze({
  clock: systemClock,
  timers: systemTimers,
  random: systemRandom,
});

const nothing = (): void => undefined;
export const SILENT: Logger = { debug: nothing, info: nothing, warn: nothing, error: nothing };

/** Short timeouts for nodes in virtual time. */
export const VIRTUAL_TIME_CONFIG: Partial<NodeConfig> = Object.freeze({
  heartbeatIntervalMs: 50,
  electionTimeoutMinMs: 300,
  electionTimeoutMaxMs: 600,
});

export interface NodeClusterOptions {
  readonly ports: ClusterPorts;
  /** The clock of `ports`, if it does not run freely. The methods of the cluster then advance it while they wait. */
  readonly steppedTime?: FakeTime;
  /** Overrides `REAL_TIME_CONFIG` or `VIRTUAL_TIME_CONFIG`. */
  readonly config?: Partial<NodeConfig> | undefined;
  /** The logger of all nodes. Default: silent. */
  readonly logger?: Logger | undefined;
  /** The test at whose end the cluster is closed. */
  readonly test?: TestContext;
}

/** The components of one node. */
export interface NodeParts<Request, Response, View> {
  readonly storage: { readonly logStore: LogStore; readonly snapshotStore: SnapshotStore };
  readonly stateMachine: StateMachine<Request, Response, View>;
  /** Default: `addressOf(id)`. */
  readonly address?: string | undefined;
  /** Default: the hub's network for the address. */
  readonly network?: Network;
  /** Overrides the configuration of the cluster. */
  readonly config?: Partial<NodeConfig> | undefined;
}

/** The part of a node that does not depend on its state machine. */
type AnyNode = Pick<ConsensusNode<unknown, unknown>, 'nodeId' | 'isLeader' | 'wait'> & {
  readonly raft: { shutdown(): Promise<void> };
};

export class NodeCluster<M extends { readonly node: AnyNode }> {
  readonly hub: FaultHub;
  /** The ports of the nodes. Pass them to clients too. */
  readonly ports: ClusterPorts;
  readonly #options: NodeClusterOptions;
  readonly #members = new Map<NodeId, M>();
  /** Every node that was built. A test may run several with the same ID. */
  readonly #built: AnyNode[] = [];
  #path: string | null = null;

  constructor(options: NodeClusterOptions) {
    const { ports, test } = options;
    this.hub = new FaultHub({ timers: ports.timers, random: ports.random });
    this.ports = ports;
    this.#options = options;
    test?.after(() => this.close());
  }

  get ids(): readonly NodeId[] {
    return [...this.#members.keys()];
  }

  /** The latest member with each ID, whether or not it is still running. */
  get members(): readonly M[] {
    return [...this.#members.values()];
  }

  member(id: NodeId): M {
    const member = this.#members.get(id);
    if (member === undefined) {
      throw new Error(`there is no node ${id}`);
    }
    return member;
  }

  /** A temporary directory, which is created on first use and removed by `close`. */
  get path(): string {
    this.#path ??= mkdtempSync(join(tmpdir(), 'zlayer-cluster-'));
    return this.#path;
  }

  /** Returns a path in the temporary directory. */
  at(name: string): string {
    return join(this.path, name);
  }

  /** Starts a node, which `close` stops. Rejects with the node's error if it fails to start. */
  async build<Request, Response, View>(
    id: NodeId,
    parts: NodeParts<Request, Response, View>,
  ): Promise<ConsensusNode<Request, Response, View>> {
    const { storage, stateMachine, address = addressOf(id), network = this.hub.network(address), config } = parts;
    const timeouts = this.ports.timers === systemTimers ? REAL_TIME_CONFIG : VIRTUAL_TIME_CONFIG;
    const builder = new ConsensusNodeBuilder<Request, Response>(id, address)
      .withConfig(withTuning({ ...timeouts, ...this.#options.config, ...config }))
      .withPorts(this.ports)
      .withLogger(this.#options.logger ?? SILENT);
    const node = await this.run(builder.buildWith(storage, stateMachine, network));
    this.#built.push(node);
    return node;
  }

  /** Waits for `work`, and advances stepped time meanwhile. */
  run<T>(work: Promise<T>): Promise<T> {
    return this.#options.steppedTime?.run(work) ?? work;
  }

  /** Stops a node without transferring leadership, which looks like a crash to its peers. */
  async stop(member: NodeId | M): Promise<void> {
    const { node } = typeof member === 'number' ? this.member(member) : member;
    await this.run(node.raft.shutdown());
  }

  isolate(id: NodeId): void {
    this.hub.isolate(addressOf(id));
  }

  /** Makes the node accept all messages without responding. */
  hang(id: NodeId): void {
    this.hub.hang(addressOf(id));
  }

  cut(from: NodeId, to: NodeId): void {
    this.hub.cut(addressOf(from), addressOf(to));
  }

  heal(id?: NodeId): void {
    if (id === undefined) {
      this.hub.heal();
    } else {
      this.hub.heal(addressOf(id));
    }
  }

  /** Resolves with the first of these members to become the leader. */
  async elected(among: readonly NodeId[] = this.ids): Promise<M> {
    const { steppedTime } = this.#options;
    if (steppedTime !== undefined) {
      const leaders = (): readonly NodeId[] => among.filter((id) => this.member(id).node.isLeader());
      await steppedTime.until(() => leaders().length > 0);
      return this.member(leaders()[0] ?? 0);
    }
    const abort = new AbortController();
    const { signal } = abort;
    try {
      return await Promise.any(
        among.map(async (id) => {
          const member = this.member(id);
          await member.node.wait(undefined, { signal }).metrics(() => member.node.isLeader(), 'this node to lead');
          return member;
        }),
      );
    } finally {
      abort.abort();
    }
  }

  /** Resolves when each of these nodes has applied at least this index. */
  async applied(index: number, among: readonly NodeId[] = this.ids): Promise<void> {
    await this.run(Promise.all(among.map((id) => this.member(id).node.wait().appliedIndexAtLeast(index))));
  }

  async close(): Promise<void> {
    this.hub.heal();
    await this.run(Promise.all(this.#built.map((node) => node.raft.shutdown())));
    if (this.#path !== null) {
      rmSync(this.#path, { recursive: true, force: true });
    }
  }

  /** Records a member, in place of an earlier one with the same ID. */
  protected register(member: M): M {
    this.#members.set(member.node.nodeId, member);
    return member;
  }
}

/** Returns the address of a cluster node. */
export function addressOf(id: NodeId): string {
  return `n${id}:1`;
}

export interface KvRequest {
  readonly key: string;
  readonly value: number | string;
}

/** The value before the write. */
export type KvResponse = number | string | null;

export type KvNode = ConsensusNode<KvRequest, KvResponse>;

/** A request as a state machine applied it. */
export interface AppliedRequest {
  readonly request: KvRequest;
  readonly context: ApplyContext;
}

/** The components of a node. A test may wrap any of them. */
export interface MemberParts {
  readonly logStore: LogStore;
  readonly snapshotStore: SnapshotStore;
  readonly stateMachine: StateMachine<KvRequest, KvResponse>;
  readonly network: Network;
}

export interface ClusterOptions {
  /** The initial voters. The first one bootstraps the cluster and becomes the leader. */
  readonly ids: readonly NodeId[];
  readonly learners?: readonly NodeId[];
  /** Nodes that are started but are not members. */
  readonly spares?: readonly NodeId[];
  /** If `false`, the cluster is not initialized. */
  readonly isFormed?: boolean;
  readonly config?: Partial<NodeConfig>;
  /** Default: `virtualPorts(t)`. */
  readonly ports?: Partial<ClusterPorts>;
  /** The logger of all nodes. Default: silent. */
  readonly logger?: Logger;
  readonly adapt?: (parts: MemberParts, id: NodeId) => MemberParts;
  /** Runs before each request is applied; may throw. */
  readonly onApply?: (request: KvRequest, id: NodeId) => void;
  /** See `MemStateMachineOptions`. */
  readonly fatalApplyErrors?: boolean;
  readonly validate?: (request: KvRequest) => void;
}

export interface StartOptions {
  /** Starts the node with empty stores. */
  readonly isNew?: boolean;
  /** Default: the address that is derived from the node ID. */
  readonly address?: string;
}

/** One node and its stores, which survive a restart. */
export interface Member {
  readonly id: NodeId;
  readonly address: string;
  readonly node: KvNode;
  readonly stateMachine: MemStateMachine<Map<string, number | string>, KvRequest, KvResponse>;
  readonly logStore: MemLogStore;
  readonly snapshotStore: MemSnapshotStore;
  /** The requests that this node has applied since it started, in order, excluding those restored from a snapshot. */
  readonly journal: AppliedRequest[];
}

/** Starts the nodes and bootstraps the cluster. All nodes are stopped when the test ends. */
export async function startCluster(t: TestContext, options: ClusterOptions): Promise<Cluster> {
  const cluster = new Cluster(options, { ...virtualPorts(t), ...options.ports });
  t.after(() => cluster.close());
  await cluster.start();
  return cluster;
}

export class Cluster extends NodeCluster<Member> {
  readonly #options: Omit<ClusterOptions, 'ports'>;

  constructor(options: Omit<ClusterOptions, 'ports'>, ports: ClusterPorts) {
    super({ ports, config: { clusterName: 'test', ...options.config }, logger: options.logger });
    this.#options = options;
  }

  async start(): Promise<void> {
    const { ids, learners = [], spares = [], isFormed = true } = this.#options;
    await Promise.all([...ids, ...learners, ...spares].map((id) => this.startNode(id)));
    const [first] = ids;
    if (!isFormed || first === undefined) {
      return;
    }
    const { node } = this.member(first);
    await node.raft.initialize(new Map(ids.map((id) => [id, { addr: addressOf(id) }])));
    await node.wait().state('leader');
    for (const id of learners) {
      await node.addLearner(id, addressOf(id));
    }
    const { lastLogIndex } = node.metrics();
    await this.applied(Math.max(2, lastLogIndex), [...ids, ...learners]);
  }

  node(id: NodeId): KvNode {
    return this.member(id).node;
  }

  /** Returns the current value in a node's state machine. */
  value(id: NodeId, key: string): number | string | undefined {
    return this.member(id).stateMachine.state.get(key);
  }

  /** Starts a node with its existing stores, or as a new node. */
  async startNode(id: NodeId, { isNew = false, address = addressOf(id) }: StartOptions = {}): Promise<KvNode> {
    const known = isNew ? undefined : this.members.find((member) => member.id === id);
    const stores = {
      logStore: known?.logStore ?? new MemLogStore(),
      snapshotStore: known?.snapshotStore ?? new MemSnapshotStore(),
    };
    const journal: AppliedRequest[] = [];
    const stateMachine = this.#makeStateMachine(id, journal);
    const plain: MemberParts = { ...stores, stateMachine, network: this.hub.network(address) };
    const parts = this.#options.adapt?.(plain, id) ?? plain;
    const node = await this.build(id, {
      storage: parts,
      stateMachine: parts.stateMachine,
      network: parts.network,
      address,
    });
    this.register({ id, address, node, stateMachine, journal, ...stores });
    return node;
  }

  /** Stops a node and starts it from its stores. */
  async restart(id: NodeId): Promise<KvNode> {
    await this.stop(id);
    return await this.startNode(id);
  }

  /** Resolves with the first of these nodes to become the leader. */
  async leader(among: readonly NodeId[] = this.ids): Promise<KvNode> {
    return (await this.elected(among)).node;
  }

  #makeStateMachine(id: NodeId, journal: AppliedRequest[]): Member['stateMachine'] {
    const { onApply, fatalApplyErrors = false, validate } = this.#options;
    return new MemStateMachine<Map<string, number | string>, KvRequest, KvResponse>({
      initialState: () => new Map(),
      fatalApplyErrors,
      clock: this.ports.clock,
      timers: this.ports.timers,
      ...(validate !== undefined && { validate }),
      apply: (state, request, context) => {
        onApply?.(request, id);
        journal.push({ request, context });
        const before = state.get(request.key) ?? null;
        state.set(request.key, request.value);
        return before;
      },
    });
  }
}

/** Writes `count` requests one after the other; the values are 1 to `count`. */
export async function writeMany(node: KvNode, count: number, key: string = 'k'): Promise<void> {
  for (let value = 1; value <= count; value += 1) {
    await node.propose({ key, value });
  }
}
