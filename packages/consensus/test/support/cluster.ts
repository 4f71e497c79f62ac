/**
 * A cluster of complete nodes in one process, with the in-memory adapters. Use it for behavior that only a running
 * cluster shows. It runs in virtual time with seeded randomness, so a test takes the same course on every machine.
 */
import type { TestContext } from 'node:test';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import type { ConsensusConfig } from '../../src/config.ts';
import type { NodeId } from '../../src/core/ids.ts';
import { MemHub } from '../../src/network/memory/index.ts';
import type { ConsensusNode } from '../../src/node/consensus-node.ts';
import { ConsensusNodeBuilder } from '../../src/node/consensus-node-builder.ts';
import type { Clock, Random, Timers } from '../../src/ports/clock.ts';
import type { LogStore } from '../../src/ports/log-store.ts';
import type { Network } from '../../src/ports/network.ts';
import type { SnapshotStore } from '../../src/ports/snapshot-store.ts';
import type { StateMachine } from '../../src/ports/state-machine.ts';
import type { Logger } from '../../src/ports/telemetry.ts';
import { type ApplyContext, MemLogStore, MemSnapshotStore, MemStateMachine } from '../../src/storage/memory/index.ts';
import { systemClock, systemRandom, systemTimers } from '../../src/system/system-ports.ts';
import { virtualPorts } from './fake-ports.ts';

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

export interface ClusterOptions {
  /** The initial voters. The first one bootstraps the cluster and becomes the leader. */
  readonly ids: readonly NodeId[];
  readonly learners?: readonly NodeId[];
  /** Nodes that are started but are not members. */
  readonly spares?: readonly NodeId[];
  /** If `false`, the cluster is not initialized. */
  readonly isFormed?: boolean;
  readonly config?: Partial<ConsensusConfig>;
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

const nothing = (): void => undefined;
export const SILENT: Logger = { debug: nothing, info: nothing, warn: nothing, error: nothing };

const TEST_CONFIG: Partial<ConsensusConfig> = Object.freeze({
  clusterName: 'test',
  heartbeatIntervalMs: 50,
  electionTimeoutMinMs: 300,
  electionTimeoutMaxMs: 600,
});

/** Starts the nodes and bootstraps the cluster. All nodes are stopped when the test ends. */
export async function startCluster(t: TestContext, options: ClusterOptions): Promise<Cluster> {
  const cluster = new Cluster(options, { ...virtualPorts(t), ...options.ports });
  t.after(() => cluster.close());
  await cluster.start();
  return cluster;
}

export class Cluster {
  readonly hub: MemHub;
  /** The ports of the nodes. Pass them to clients too. */
  readonly ports: ClusterPorts;
  readonly #options: Omit<ClusterOptions, 'ports'>;
  readonly #members = new Map<NodeId, Member>();

  constructor(options: Omit<ClusterOptions, 'ports'>, ports: ClusterPorts) {
    this.hub = new MemHub({ timers: ports.timers, random: ports.random });
    this.ports = ports;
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
    await Promise.all(
      [...ids, ...learners].map((id) => this.node(id).wait().appliedIndexAtLeast(Math.max(2, lastLogIndex))),
    );
  }

  get ids(): readonly NodeId[] {
    return [...this.#members.keys()];
  }

  member(id: NodeId): Member {
    const member = this.#members.get(id);
    if (member === undefined) {
      throw new Error(`there is no node ${id}`);
    }
    return member;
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
    const known = isNew ? undefined : this.#members.get(id);
    const stores = {
      logStore: known?.logStore ?? new MemLogStore(),
      snapshotStore: known?.snapshotStore ?? new MemSnapshotStore(),
    };
    const journal: AppliedRequest[] = [];
    const stateMachine = this.#makeStateMachine(id, journal);
    const plain: MemberParts = { ...stores, stateMachine, network: this.hub.network(address) };
    const parts = this.#options.adapt?.(plain, id) ?? plain;
    const node = await new ConsensusNodeBuilder<KvRequest, KvResponse>(id, address)
      .withConfig({
        ...TEST_CONFIG,
        ...(this.ports.timers === systemTimers && REAL_TIME_CONFIG),
        ...this.#options.config,
      })
      .withPorts(this.ports)
      .withLogger(this.#options.logger ?? SILENT)
      .buildWith(parts, parts.stateMachine, parts.network);
    this.#members.set(id, { id, address, node, stateMachine, journal, ...stores });
    return node;
  }

  /** Stops a node without transferring leadership, which looks like a crash to its peers. */
  async stop(id: NodeId): Promise<void> {
    await this.node(id).raft.shutdown();
  }

  /** Stops a node and starts it from its stores. */
  async restart(id: NodeId): Promise<KvNode> {
    await this.stop(id);
    return await this.startNode(id);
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

  /** Resolves with the first of these nodes to become the leader. */
  async leader(among: readonly NodeId[] = this.ids): Promise<KvNode> {
    const abort = new AbortController();
    const { signal } = abort;
    try {
      return await Promise.any(
        among.map(async (id) => {
          const node = this.node(id);
          await node.wait(undefined, { signal }).metrics(() => node.isLeader(), 'this node to lead');
          return node;
        }),
      );
    } finally {
      abort.abort();
    }
  }

  /** Resolves when each of these nodes has applied at least this index. */
  async applied(index: number, among: readonly NodeId[] = this.ids): Promise<void> {
    await Promise.all(among.map((id) => this.node(id).wait().appliedIndexAtLeast(index)));
  }

  async close(): Promise<void> {
    this.hub.heal();
    await Promise.all(this.ids.map((id) => this.stop(id)));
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

/** Returns the address of a cluster node. */
export function addressOf(id: NodeId): string {
  return `n${id}:1`;
}

/** Writes `count` requests one after the other; the values are 1 to `count`. */
export async function writeMany(node: KvNode, count: number, key: string = 'k'): Promise<void> {
  for (let value = 1; value <= count; value += 1) {
    await node.propose({ key, value });
  }
}
