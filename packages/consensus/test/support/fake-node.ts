/** Complete runtimes on fake ports: a single node with scripted peers, or a cluster in virtual time. */

import { TEST_SEED } from '../../../../test/support/random.ts';
import { encodeBatch, NO_TAG, requestsOf } from '../../src/codec/batch.ts';
import { requestIn, wrapPlain } from '../../src/codec/session-bytes.ts';
import { type ConsensusConfig, resolveConfig } from '../../src/config.ts';
import { type Entry, normalEntry } from '../../src/core/entry.ts';
import { type LogId, logId, type NodeId } from '../../src/core/ids.ts';
import type { BasicNode } from '../../src/core/membership/membership.ts';
import { Runtime } from '../../src/engine/runtime.ts';
import { MemHub } from '../../src/network/memory/index.ts';
import type { Network } from '../../src/ports/network.ts';
import { MemLogStore } from '../../src/storage/memory/index.ts';
import type { NodeEvent } from '../../src/telemetry/events.ts';
import { RecordingLogger, RecordingObserver, SeededRandom, textCodec } from './fake-ports.ts';
import { encodeText, FakeStateMachine } from './fake-state-machine.ts';
import { FakeLogStore, FakeSnapshotStore } from './fake-stores.ts';
import { FakeTime } from './fake-time.ts';

const FAKE_CONFIG: Partial<ConsensusConfig> = Object.freeze({
  heartbeatIntervalMs: 50,
  electionTimeoutMinMs: 300,
  electionTimeoutMaxMs: 600,
  proposeTimeoutMs: 5000,
});

export interface FakeNodeOptions {
  readonly nodeId?: NodeId;
  readonly time: FakeTime;
  readonly network: Network;
  readonly config?: Partial<ConsensusConfig>;
  readonly seed?: number;
}

/** A node with its fake ports. The stores survive a restart. */
export class FakeNode {
  readonly id: NodeId;
  readonly options: FakeNodeOptions;
  readonly logStore: FakeLogStore;
  readonly snapshotStore: FakeSnapshotStore = new FakeSnapshotStore();
  readonly stateMachine: FakeStateMachine = new FakeStateMachine();
  readonly logger: RecordingLogger = new RecordingLogger();
  readonly observer: RecordingObserver = new RecordingObserver();
  readonly events: NodeEvent[] = [];
  readonly #random: SeededRandom;
  #runtime: Runtime | null = null;

  constructor(options: FakeNodeOptions) {
    this.id = options.nodeId ?? 1;
    this.options = options;
    this.logStore = new FakeLogStore(new MemLogStore(), basicNode(this.id).instanceId);
    this.#random = new SeededRandom((options.seed ?? TEST_SEED) * 1000 + this.id);
  }

  get runtime(): Runtime {
    if (this.#runtime === null) {
      throw new Error(`node ${this.id} was not started`);
    }
    return this.#runtime;
  }

  get isLeader(): boolean {
    return this.runtime.stopped === null && this.runtime.status.role === 'leader';
  }

  async start(network: Network = this.options.network): Promise<Runtime> {
    const { time, config } = this.options;
    const starting = Runtime.start({
      nodeId: this.id,
      address: addressOf(this.id),
      config: resolveConfig({ ...FAKE_CONFIG, ...config }),
      logStore: this.logStore,
      snapshotStore: this.snapshotStore,
      stateMachine: this.stateMachine,
      codec: textCodec,
      network,
      clock: time,
      timers: time,
      random: this.#random,
      logger: this.logger,
      observer: this.observer,
      onStartProgress: () => undefined,
    });
    const runtime = await drive(time, starting);
    runtime.context.events.listen((event) => this.events.push(event));
    this.#runtime = runtime;
    return runtime;
  }

  /** Queues a proposal for the next step. */
  propose(
    text: string,
    options: { readonly signal?: AbortSignal; readonly timeoutMs?: number } = {},
  ): Promise<{ readonly logId: LogId; readonly response: unknown }> {
    const answer = (logId: LogId, response: unknown) => ({ logId, response });
    return this.runtime.group.proposals.add(wrapPlain(encodeText(text)), { timeoutMs: 5000, ...options }, answer);
  }

  async shutdown(): Promise<void> {
    await drive(this.options.time, this.runtime.shutdown());
  }

  eventsOf<T extends NodeEvent['type']>(type: T): Extract<NodeEvent, { type: T }>[] {
    return this.events.filter((event): event is Extract<NodeEvent, { type: T }> => event.type === type);
  }
}

/** Runs the event loop, without advancing time, until the promise settles. */
export async function drive<T>(time: FakeTime, promise: Promise<T>): Promise<T> {
  let isSettled = false;
  const note = (): void => {
    isSettled = true;
  };
  promise.then(note, note);
  for (let turn = 0; turn < 1000 && !isSettled; turn += 1) {
    await time.runTurn();
  }
  if (!isSettled) {
    throw new Error('the promise does not settle unless time passes');
  }
  return await promise;
}

export interface Watched<T> {
  readonly result: PromiseSettledResult<T> | null;
  status(): string;
}

/** Exposes the state of a promise without awaiting it. `result` is `null` while it is pending. */
export function watch<T>(promise: Promise<T>): Watched<T> {
  const watched: { result: PromiseSettledResult<T> | null; status(): string } = {
    result: null,
    status: () => watched.result?.status ?? 'pending',
  };
  promise.then(
    (value) => {
      watched.result = { status: 'fulfilled', value };
    },
    (reason: unknown) => {
      watched.result = { status: 'rejected', reason };
    },
  );
  return watched;
}

export interface FakeClusterOptions {
  readonly ids?: readonly NodeId[];
  readonly config?: Partial<ConsensusConfig>;
  readonly seed?: number;
  /** Overrides `config` for one node. */
  readonly configOf?: (id: NodeId) => Partial<ConsensusConfig>;
  /** Wraps a node's network. */
  readonly wrap?: (network: Network, id: NodeId) => Network;
}

/** Nodes on one virtual clock, over the memory network. */
export class FakeCluster {
  readonly time: FakeTime = new FakeTime();
  readonly hub: MemHub;
  readonly nodes: Map<NodeId, FakeNode> = new Map<NodeId, FakeNode>();
  readonly #options: FakeClusterOptions;

  constructor(options: FakeClusterOptions = {}) {
    this.#options = options;
    this.hub = new MemHub({ timers: this.time, random: new SeededRandom(options.seed ?? TEST_SEED) });
  }

  node(id: NodeId): FakeNode {
    const node = this.nodes.get(id);
    if (node === undefined) {
      throw new Error(`there is no node ${id}`);
    }
    return node;
  }

  get leader(): FakeNode {
    const leaders = [...this.nodes.values()].filter(({ isLeader }) => isLeader);
    const [leader] = leaders.sort((a, b) => b.runtime.status.term - a.runtime.status.term);
    if (leader === undefined) {
      throw new Error('there is no leader');
    }
    return leader;
  }

  get followers(): FakeNode[] {
    const { leader } = this;
    return [...this.nodes.values()].filter((node) => node !== leader);
  }

  async add(id: NodeId): Promise<FakeNode> {
    const { configOf, seed = TEST_SEED } = this.#options;
    const config = { ...this.#options.config, ...configOf?.(id) };
    const node = new FakeNode({ nodeId: id, time: this.time, network: this.#network(id), config, seed });
    this.nodes.set(id, node);
    await node.start();
    return node;
  }

  /** Starts a stopped node again from its stores. */
  async restart(id: NodeId): Promise<FakeNode> {
    const node = this.node(id);
    await node.start(this.#network(id));
    return node;
  }

  /** Starts all nodes, initializes the cluster and elects node 1. */
  async form(): Promise<this> {
    const ids = this.#options.ids ?? [1, 2, 3];
    for (const id of ids) {
      await this.add(id);
    }
    const { runtime } = this.node(1);
    await runtime.context.identity.join('cluster');
    const nodes = new Map(ids.map((id) => [id, basicNode(id)]));
    await drive(this.time, runtime.group.changes.initialize(nodes, { timeoutMs: 5000 }));
    runtime.group.post({ type: 'elect' });
    await this.time.until(() =>
      [...this.nodes.values()].every(({ runtime: { appliedLogId } }) => appliedLogId.index >= 2),
    );
    return this;
  }

  /** Advances time until one of these nodes is the leader. */
  async elected(ids: readonly NodeId[] = [...this.nodes.keys()]): Promise<FakeNode> {
    const leaderOf = (): FakeNode | undefined => ids.map((id) => this.node(id)).find(({ isLeader }) => isLeader);
    await this.time.until(() => leaderOf() !== undefined);
    const leader = leaderOf();
    if (leader === undefined) {
      throw new Error('there is no leader');
    }
    return leader;
  }

  async close(): Promise<void> {
    this.hub.heal();
    for (const node of this.nodes.values()) {
      for (const { gate } of [node.logStore, node.snapshotStore, node.stateMachine]) {
        gate.release();
      }
      await node.shutdown();
    }
  }

  #network(id: NodeId): Network {
    const network = this.hub.network(addressOf(id));
    return this.#options.wrap?.(network, id) ?? network;
  }
}

function addressOf(id: NodeId): string {
  return `n${id}:1`;
}

export function basicNode(id: NodeId): BasicNode {
  return { addr: addressOf(id), instanceId: `store-${id}`, metadata: null };
}

/** Returns the payload of an entry with these requests. */
export function batchOf(...texts: readonly string[]): Uint8Array {
  return encodeBatch(
    NO_TAG,
    texts.map((text) => wrapPlain(encodeText(text))),
  );
}

/** Returns an entry with one request as a state machine receives it. */
export function unbatched(entry: Entry): Entry {
  const [request] = entry.kind === 'normal' ? requestsOf(entry.payload, 1).map(requestIn) : [];
  return { ...entry, payload: request ?? entry.payload };
}

/** Creates entries of one term whose payloads contain their index. */
export function entries(term: number, fromIndex: number, toIndex: number): Entry[] {
  const made: Entry[] = [];
  for (let index = fromIndex; index < toIndex; index += 1) {
    made.push(normalEntry(logId(term, index), index, batchOf(`r${index}`)));
  }
  return made;
}
