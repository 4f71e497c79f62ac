/** Complete nodes whose stores and state machine a test can hold or fail, alone or in a `NodeCluster`. */

import { TEST_SEED } from '../../../../test/support/random.ts';
import { MemLogStore } from '../../src/adapters/storage/memory/index.ts';
import { withFoundingVersion } from '../../src/base/cluster-id.ts';
import type { NodeConfig } from '../../src/base/config.ts';
import { type Network, PROTOCOL_MAX } from '../../src/base/ports/network.ts';
import type { NodeEvent } from '../../src/base/telemetry/events.ts';
import { withTuning } from '../../src/base/tuning.ts';
import { encodeBatch, NO_TAG, requestsOf } from '../../src/codec/batch.ts';
import { requestIn, wrapPlain } from '../../src/codec/session-bytes.ts';
import { type Entry, normalEntry } from '../../src/core/entry.ts';
import { type LogId, logId, type NodeId } from '../../src/core/ids.ts';
import type { BasicNode } from '../../src/core/membership/membership.ts';
import type { ConsensusNode } from '../../src/node/consensus-node.ts';
import { ConsensusNodeBuilder } from '../../src/node/consensus-node-builder.ts';
import type { Runtime } from '../../src/node/runtime/runtime.ts';
import { addressOf, NodeCluster, VIRTUAL_TIME_CONFIG } from './cluster.ts';
import { RecordingLogger, RecordingObserver, SeededRandom, textCodec } from './fake-ports.ts';
import { encodeText, FakeStateMachine } from './fake-state-machine.ts';
import { FakeLogStore, FakeSnapshotStore } from './fake-stores.ts';
import { FakeTime } from './fake-time.ts';

const FAKE_CONFIG: Partial<NodeConfig> = Object.freeze({ ...VIRTUAL_TIME_CONFIG, proposeTimeoutMs: 5000 });

export interface FakeNodeOptions {
  readonly nodeId?: NodeId;
  readonly time: FakeTime;
  readonly network: Network;
  readonly config?: Partial<NodeConfig>;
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
  #node: ConsensusNode<unknown, unknown> | null = null;

  constructor(options: FakeNodeOptions) {
    this.id = options.nodeId ?? 1;
    this.options = options;
    this.logStore = new FakeLogStore(new MemLogStore(), basicNode(this.id).instanceId);
    this.#random = new SeededRandom((options.seed ?? TEST_SEED) * 1000 + this.id);
  }

  get node(): ConsensusNode<unknown, unknown> {
    if (this.#node === null) {
      throw new Error(`node ${this.id} was not started`);
    }
    return this.#node;
  }

  get runtime(): Runtime {
    return this.node.raft.runtime;
  }

  get isLeader(): boolean {
    return this.runtime.stopped === null && this.runtime.status.role === 'leader';
  }

  async start(network: Network = this.options.network): Promise<Runtime> {
    const { time, config } = this.options;
    const { logStore, snapshotStore } = this;
    const starting = new ConsensusNodeBuilder(this.id, addressOf(this.id))
      .withConfig(withTuning({ ...FAKE_CONFIG, ...config }))
      .withCodec(textCodec)
      .withPorts({ clock: time, timers: time, random: this.#random })
      .withLogger(this.logger)
      .withObserver(this.observer)
      .buildWith({ logStore, snapshotStore }, this.stateMachine, network);
    this.#node = await drive(time, starting);
    this.runtime.env.events.listen((event) => this.events.push(event));
    return this.runtime;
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
  readonly config?: Partial<NodeConfig>;
  readonly seed?: number;
  /** Overrides `config` for one node. */
  readonly configOf?: (id: NodeId) => Partial<NodeConfig>;
  /** Wraps a node's network. */
  readonly wrap?: (network: Network, id: NodeId) => Network;
}

/** Fake nodes on a clock that the test advances. */
export class FakeCluster extends NodeCluster<FakeNode> {
  readonly time: FakeTime;
  readonly #options: FakeClusterOptions;

  constructor(options: FakeClusterOptions = {}) {
    const time = new FakeTime();
    super({
      ports: { clock: time, timers: time, random: new SeededRandom(options.seed ?? TEST_SEED) },
      steppedTime: time,
    });
    this.time = time;
    this.#options = options;
  }

  get nodes(): ReadonlyMap<NodeId, FakeNode> {
    return new Map(this.members.map((node) => [node.id, node]));
  }

  node(id: NodeId): FakeNode {
    return this.member(id);
  }

  get leader(): FakeNode {
    const leaders = this.members.filter(({ isLeader }) => isLeader);
    const [leader] = leaders.sort((a, b) => b.runtime.status.term - a.runtime.status.term);
    if (leader === undefined) {
      throw new Error('there is no leader');
    }
    return leader;
  }

  get followers(): FakeNode[] {
    const { leader } = this;
    return this.members.filter((node) => node !== leader);
  }

  async add(id: NodeId): Promise<FakeNode> {
    const { configOf, seed = TEST_SEED } = this.#options;
    const config = { ...this.#options.config, ...configOf?.(id) };
    const node = new FakeNode({ nodeId: id, time: this.time, network: this.#network(id), config, seed });
    await node.start();
    return this.register(node);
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
    await runtime.identity.join(withFoundingVersion('cluster', PROTOCOL_MAX));
    const nodes = new Map(ids.map((id) => [id, basicNode(id)]));
    await drive(this.time, runtime.group.changes.initialize(nodes, { timeoutMs: 5000 }));
    runtime.group.post({ type: 'elect' });
    await this.time.until(() => this.members.every(({ runtime: { appliedLogId } }) => appliedLogId.index >= 2));
    return this;
  }

  /** Also releases all held calls. No time passes. */
  override async close(): Promise<void> {
    this.hub.heal();
    for (const node of this.members) {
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
