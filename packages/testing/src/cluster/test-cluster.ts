/**
 * A cluster for tests of an application's own `apply`: whole nodes in one process, over the simulator's network, disks
 * and time.
 */
import type { ConsensusConfig, ConsensusNode, NodeId } from 'zlayer-consensus';
import { checkOptionNames, describeValue, type OptionNames } from 'zlayer-consensus/internal';
import type { MemStateMachineOptions } from 'zlayer-consensus/storage/memory';
import { differenceOf } from '../difference.ts';
import { SeededRandom } from '../seeded-random.ts';
import { SimFabric } from '../simulated/network/sim-fabric.ts';
import { HandMovedTime } from './hand-moved-time.ts';
import { TestMachine } from './test-machine.ts';

/** `initialState`, `apply` and `validate` are those that `startNode` gets. */
export interface TestClusterOptions<State, Request, Response>
  extends Pick<MemStateMachineOptions<State, Request, Response>, 'initialState' | 'apply' | 'validate'> {
  /** How many nodes there are, all of them voters; their ids are 1, 2, and so on. Default 3. */
  readonly nodes?: number | undefined;
  /** Fields that differ from `DEFAULT_CONFIG`. */
  readonly config?: Partial<ConsensusConfig> | undefined;
  /** Decides who is elected, how long messages take, and which unsynced writes survive a crash. Default 1. */
  readonly seed?: number | undefined;
}

const OPTIONS: OptionNames<TestClusterOptions<unknown, unknown, unknown>> = {
  initialState: 'synchronous',
  apply: 'synchronous',
  validate: 'synchronous?',
  nodes: 'id?',
  config: true,
  seed: 'count?',
};

/** Longer than any election, and than any call that is given the usual time. */
const PATIENCE_MS = 60_000;

const LATENCY_MAX_MS = 1;
const DETECTION_MAX_MS = 100;

/**
 * Starts a cluster in this process and forms it. It has no sockets, files or timers: there is nothing to close. The same
 * test with the same `seed` runs the same way every time.
 *
 * ```ts
 * const cluster = await startTestCluster({ initialState: () => new Map<string, number>(), apply });
 * const first = await cluster.leader();
 * await cluster.run(first.propose({ key: 'a', value: 1 }));
 * cluster.crash(first.nodeId);
 * const second = await cluster.leader();
 * const value = await cluster.run(second.read((state) => state.get('a')));
 * ```
 *
 * @throws TypeError, ConfigError when an option is wrong
 */
export async function startTestCluster<State, Request, Response>(
  options: TestClusterOptions<State, Request, Response>,
): Promise<TestCluster<State, Request, Response>> {
  checkOptionNames('startTestCluster', options, OPTIONS);
  const cluster = new TestCluster(options);
  await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
  return cluster;
}

/**
 * Made by `startTestCluster`. Its time stands still, and with it all calls of its nodes, except while one of `run`,
 * `until`, `advance`, `leader`, `restart` and `agreedState` is awaited. They reject when a minute of that time was not
 * enough, and say how the nodes are.
 */
export class TestCluster<State, Request, Response> {
  readonly #time = new HandMovedTime();
  readonly #fabric: SimFabric;
  readonly #machines: ReadonlyMap<NodeId, TestMachine<State, Request, Response>>;

  /** @internal Use `startTestCluster`. */
  constructor(options: TestClusterOptions<State, Request, Response>) {
    const { initialState, apply, validate, nodes = 3, config = {}, seed = 1 } = options;
    const random = new SeededRandom(`test-cluster-${seed}`);
    const ignore = (): void => undefined;
    this.#fabric = new SimFabric({
      timeline: this.#time.timeline,
      random: random.fork('network'),
      latencyMaxMs: LATENCY_MAX_MS,
      detectionMaxMs: DETECTION_MAX_MS,
      onSend: ignore,
      onArrive: ignore,
      onNews: ignore,
    });
    const parts = {
      fabric: this.#fabric,
      config,
      stateMachine: { initialState, apply, ...(validate && { validate }) },
      onSettled: () => this.#time.look(),
    };
    const ids = Array.from({ length: nodes }, (_, position) => position + 1);
    this.#machines = new Map(
      ids.map((id) => [id, new TestMachine(id, { ...parts, random: random.fork(`node-${id}`) })]),
    );
  }

  get ids(): readonly NodeId[] {
    return [...this.#machines.keys()];
  }

  /** @throws Error when the node does not run */
  node(id: NodeId): ConsensusNode<Request, Response, State> {
    const { node } = this.#machine(id);
    if (node === null) {
      throw new Error(`node ${id} does not run`);
    }
    return node;
  }

  /** What the node has applied so far, as it is: to look at, not to change. */
  state(id: NodeId): State {
    const { stateMachine } = this.#machine(id);
    if (stateMachine === null) {
      throw new Error(`node ${id} does not run`);
    }
    return stateMachine.state;
  }

  /** Moves time until a node leads that reaches a majority, and resolves with it. */
  async leader(): Promise<ConsensusNode<Request, Response, State>> {
    await this.until(() => this.#leader() !== undefined);
    // A cast: that is what was waited for, and time stands still.
    return this.#leader() as ConsensusNode<Request, Response, State>;
  }

  /**
   * Moves time until the promise is settled, and passes on what it resolves or rejects with. It must wait for nothing but
   * this cluster: time here does not pass as it does outside.
   */
  async run<T>(work: Promise<T>): Promise<T> {
    let isSettled = false;
    const onSettled = (): void => {
      isSettled = true;
      this.#time.look();
    };
    work.then(onSettled, onSettled);
    await this.#wait(() => isSettled, 'the promise is not settled');
    return await work;
  }

  /** Moves time until the condition holds. It is asked often. */
  async until(condition: () => boolean): Promise<void> {
    await this.#wait(condition, 'the condition does not hold');
  }

  /** Moves time by so much: for what expires, by `timeMs` of the context of `apply`. Months take no longer than minutes. */
  async advance(ms: number): Promise<void> {
    if (!(ms >= 0 && ms < Number.POSITIVE_INFINITY)) {
      throw new RangeError(`time can't be moved by ${describeValue(ms)} ms`);
    }
    // Left alone, nodes do the same again and again. What is skipped of that shows on their wall clocks only.
    const skippedMs = Math.max(0, ms - PATIENCE_MS);
    for (const machine of this.#machines.values()) {
      machine.skip(skippedMs);
    }
    await this.#time.wait(ms - skippedMs, () => false);
  }

  /**
   * The process of the node is gone at once, as after `kill -9` or a power cut: calls of it are never answered. Its disk
   * keeps what was acknowledged. With `losesData` it keeps nothing, as with `startNode` without a `directory`.
   */
  crash(id: NodeId, options: { readonly losesData?: boolean } = {}): void {
    checkOptionNames('crash', options, { losesData: 'flag?' });
    const machine = this.#machine(id);
    machine.crash();
    if (options.losesData === true) {
      machine.loseDisk();
    }
  }

  /**
   * Starts a node that crashed, and resolves when it is back in the cluster. One that lost its data is replaced, as an
   * operator would do it: removed, and added as a new member.
   */
  async restart(id: NodeId): Promise<ConsensusNode<Request, Response, State>> {
    const machine = this.#machine(id);
    if (machine.hasProcess) {
      throw new Error(`node ${id} runs; crash it first`);
    }
    if (machine.hasLostData) {
      const leader = await this.leader();
      await this.run(leader.removeMember(id));
      await this.run(machine.start());
      await this.run(leader.addVoter(id, machine.address));
    } else {
      const node = await this.run(machine.start());
      await this.run(node.bootstrapIfNeeded({ peers: [...this.#machines.values()].map(({ address }) => address) }));
    }
    return this.node(id);
  }

  /** Cuts these nodes off from all others; among each other they are connected. Adds to earlier partitions. */
  partition(side: readonly NodeId[]): void {
    const inside = new Set(side.map((id) => this.#machine(id).id));
    const applies = (from: NodeId, to: NodeId): boolean => inside.has(from) !== inside.has(to);
    this.#fabric.add({ applies, condition: { isCut: true } });
  }

  /** Ends all partitions. */
  heal(): void {
    this.#fabric.heal();
  }

  /**
   * Moves time until all running nodes have applied everything that is committed, and resolves with their state.
   * @throws Error showing the difference when their states are not equal: then `apply` uses more than its arguments
   */
  async agreedState(): Promise<State> {
    const leader = await this.leader();
    const { index } = await this.run(leader.ensureLinearizable());
    const running = [...this.#machines.values()].filter(({ hasProcess }) => hasProcess);
    const applied = (): number[] => running.map(({ stateMachine }) => stateMachine?.applied().lastApplied.index ?? 0);
    await this.until(() => Math.min(...applied()) >= index && new Set(applied()).size === 1);
    const state = this.state(leader.nodeId);
    for (const { id } of running) {
      const difference = differenceOf(this.state(id), state);
      if (difference === null) {
        continue;
      }
      throw new Error(`nodes ${id} and ${leader.nodeId} applied the same requests to different states: ${difference}`);
    }
    return state;
  }

  async #wait(isOver: () => boolean, complaint: string): Promise<void> {
    if (await this.#time.wait(PATIENCE_MS, isOver)) {
      return;
    }
    const nodes = [...this.#machines.values()].map(({ id, node }) => {
      if (node === null) {
        return `${id} does not run`;
      }
      const { state, currentLeader } = node.metrics();
      return `${id} is ${state} and ${currentLeader === null ? 'knows no leader' : `follows ${currentLeader}`}`;
    });
    throw new Error(
      `${complaint} after ${PATIENCE_MS / 1000} s of the cluster's time; of its nodes, ${nodes.join(', ')}`,
    );
  }

  /** Of several, the one of the latest term: the others don't know yet. */
  #leader(): ConsensusNode<Request, Response, State> | undefined {
    return [...this.#machines.values()]
      .flatMap(({ node }) => (node?.isLeader() === true && this.#reachesMajority(node) ? node : []))
      .sort((a, b) => b.metrics().currentTerm - a.metrics().currentTerm)[0];
  }

  #reachesMajority(node: ConsensusNode<Request, Response, State>): boolean {
    const from = node.nodeId;
    const voters = node.voterIds();
    const reached = voters.filter((id) => {
      const isCut = id !== from && (this.#fabric.isCut(from, id) || this.#fabric.isCut(id, from));
      return this.#machines.get(id)?.hasProcess === true && !isCut;
    });
    return 2 * reached.length > voters.length;
  }

  #machine(id: NodeId): TestMachine<State, Request, Response> {
    const machine = this.#machines.get(id);
    if (machine === undefined) {
      throw new RangeError(`there is no node ${describeValue(id)}; there are ${this.ids.join(', ')}`);
    }
    return machine;
  }
}
