/**
 * The simulated operator. It bootstraps the cluster, changes its membership as scheduled, and replaces nodes whose data
 * is lost. Like a real operator, it uses the public methods of `ConsensusNode`, with deadlines and retries.
 */

import type { NodeId, Term } from '../../../packages/consensus/src/core/ids.ts';
import { learnerIds, voterIds } from '../../../packages/consensus/src/core/membership/membership.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { addressOf } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import { timeUnitMs } from '../settings.ts';
import { type CallResult, callNode } from './call-node.ts';
import { manageItself } from './manage-itself.ts';
import type { SimCluster } from './sim-cluster.ts';
import type { KvNode, SimNode } from './sim-node.ts';

/** Identifies the leadership term in which a request was made. */
interface Leadership {
  readonly leader: SimNode;
  readonly incarnation: number;
  readonly term: Term;
}

/** Number of attempts to add a node again after it lost its data. */
const JOIN_ATTEMPTS = 5;

/** The errors with which bootstrapping may legitimately end. */
const PROGRAM_ENDS: ReadonlySet<string> = new Set(['CRASHED', 'DOWN', 'IDENTITY', 'STOPPED', 'FATAL']);

/** After how many election timeouts the operator checks whether an election waits for a voter that is gone. */
const STUCK_TIMEOUTS = 5;

/** The maximum number of nodes in a run. */
const NODES_MAX = 12;

export class Operator {
  readonly #cluster: SimCluster;
  readonly #unitMs: number;
  readonly #random: SeededRandom;
  #jobs = 0;
  #isReplacingStates = false;
  /** Removed members that may be added again. */
  readonly #removed = new Set<SimNode>();
  /** Leaders that may still carry out a request to shrink the cluster. */
  readonly #shrinking = new Set<Leadership>();
  /** Leaders that may still carry out a request to add a voter. */
  readonly #growing = new Map<Leadership, NodeId>();

  constructor(cluster: SimCluster, random: SeededRandom) {
    this.#cluster = cluster;
    this.#random = random;
    this.#unitMs = timeUnitMs(cluster.settings);
  }

  /** True while any of the operator's tasks is in progress. */
  get isBusy(): boolean {
    return this.#jobs > 0 || this.#cluster.lost.size > 0;
  }

  /** True if a pending request may still shrink the cluster. No node's data may be destroyed meanwhile. */
  get isShrinking(): boolean {
    for (const leadership of this.#shrinking) {
      if (!isStillLeading(leadership)) {
        this.#shrinking.delete(leadership);
      }
    }
    return this.#shrinking.size > 0;
  }

  /** The nodes that a pending request may still make voters. Their data must be treated like a voter's. */
  get coming(): readonly NodeId[] {
    for (const leadership of this.#growing.keys()) {
      if (!isStillLeading(leadership)) {
        this.#growing.delete(leadership);
      }
    }
    return [...new Set(this.#growing.values())];
  }

  /** Creates the initial cluster. Either all nodes bootstrap together, or one does and the others are added to it. */
  async form(count: number): Promise<void> {
    const nodes = Array.from({ length: count }, () => this.#cluster.addNode());
    const { isGrownOneByOne } = this.#cluster.settings;
    const initialMembers = isGrownOneByOne ? nodes.slice(0, 1) : nodes;
    this.#cluster.onUp = (node) => this.#runProgram(node, initialMembers);
    for (const node of nodes) {
      node.start();
    }
    await this.#until(async () => initialMembers.some(({ core }) => core !== null && core.log.lastIndex > 0));
    for (const { id } of nodes.slice(initialMembers.length)) {
      await this.#until(() => this.#join(id));
    }
  }

  /**
   * Runs on every node at every start, including wiped nodes and nodes that are added later. The operator keeps the
   * list of peers up to date.
   */
  #runProgram(node: SimNode, initialMembers: readonly SimNode[]): void {
    const others = this.#cluster.membership() === null ? initialMembers : this.#cluster.nodes;
    const peers = [...new Set([...others, node])].map(({ address }) => address);
    const { autopilot } = this.#cluster.settings;
    if (autopilot !== null) {
      void callNode(node, (kvNode) => manageItself({ cluster: this.#cluster, node, kvNode, autopilot }));
    }
    const call = callNode(node, (kvNode) => {
      // A node that starts alone adds members only once it has lost its permission to create a cluster.
      const clusterState = (): 'new' | 'existing' =>
        peers.length === 1 && kvNode.isInitialized() ? 'existing' : 'new';
      return kvNode.bootstrapIfNeeded({ peers, clusterState });
    });
    void call.then((result) => {
      if (result.isOk || PROGRAM_ENDS.has(result.code)) {
        return;
      }
      this.#cluster.fail({ message: `bootstrapping failed: ${result.code} ${result.message}`, isInvariant: false });
    });
  }

  /**
   * If a running member is fenced or part of a split, gives all others the state of one, without knowing which is right.
   * A call that fails is repeated the next time, perhaps with another source.
   */
  async replaceStates(): Promise<void> {
    const members = this.#cluster.membership()?.nodes;
    const running = this.#cluster.nodes.filter(
      ({ id, isUp, instanceId }) => isUp && members?.get(id)?.instanceId === instanceId,
    );
    if (this.#isReplacingStates || !running.some(({ isDisputed }) => isDisputed)) {
      return;
    }
    const source = this.#random.pick(running);
    const others = running.filter((node) => node !== source && (node.stateMachine?.lastApplied.index ?? 0) > 0);
    this.#isReplacingStates = true;
    await this.#job(async () => {
      const call = (to: readonly SimNode[]): Promise<CallResult<unknown>> =>
        callNode(source, (node) =>
          node.replaceState({ from: source.id, to: to.map(({ id }) => id) }, { timeoutMs: 4 * this.#timeoutMs }),
        );
      const result = await call(others);
      this.#cluster.trace.line(source.id, `OPERATOR replaces the other states: ${result.isOk || result.message}`);
      if (!result.isOk) {
        // A source that has only a copy must be accepted first, and a receiver may need an unfenced leader to catch up.
        await call([]);
        await this.#cluster.after(this.#unitMs);
      }
    });
    this.#isReplacingStates = false;
  }

  /** Starts a new machine and adds it. */
  async addNode(isVoter: boolean): Promise<void> {
    const node = this.#newNode();
    if (node === null) {
      return;
    }
    await this.#job(async () => {
      if (isVoter) {
        await this.#addVoter(node.id);
      } else {
        await this.#addLearner(node.id);
      }
    });
  }

  async promote(): Promise<void> {
    const membership = this.#cluster.membership();
    const learners = membership === null ? [] : learnerIds(membership);
    if (learners.length === 0) {
      return;
    }
    const id = this.#random.pick(learners);
    await this.#job(async () => {
      await this.#addVoter(id);
    });
  }

  async demote(node: SimNode): Promise<void> {
    const membership = this.#cluster.membership();
    const voters = membership === null ? [] : voterIds(membership);
    const left = voters.filter((id) => id !== node.id);
    if (left.length === voters.length || !this.#mayRemove(node.id)) {
      return;
    }
    await this.#job(async () => {
      await this.#shrink((leader) => {
        // An earlier change may still be pending. A list based on the committed voters would undo it, and promote a node that is behind.
        const latest = leader.metrics().membership.membership.configs.at(-1) ?? [];
        const ids = latest.filter((id) => id !== node.id);
        return leader.changeMembership(ids, { retain: true, timeoutMs: this.#timeoutMs });
      });
    });
  }

  /** Removes a member, unless that would leave no quorum of intact voters. */
  async remove(node: SimNode): Promise<void> {
    if (!this.#mayRemove(node.id)) {
      return;
    }
    await this.#job(async () => {
      const result = await this.#shrink((leader) => leader.removeMember(node.id, { timeoutMs: this.#timeoutMs }));
      if (result.isOk) {
        this.#removed.add(node);
      }
    });
  }

  /** Adds a removed member again, with its old disk. */
  async addAgain(): Promise<void> {
    const candidates = [...this.#removed].filter((node) => node.isUp && !this.#cluster.lost.has(node));
    if (candidates.length === 0) {
      return;
    }
    const node = this.#random.pick(candidates);
    await this.#job(async () => {
      const result = await this.#addVoter(node.id);
      if (result.isOk) {
        this.#removed.delete(node);
      }
    });
  }

  async replace(node: SimNode): Promise<void> {
    if (!this.#mayRemove(node.id)) {
      return;
    }
    await this.#job(() => this.#replace(node));
  }

  async transfer(to: SimNode | null): Promise<void> {
    await this.#job(async () => {
      await this.#atLeader((leader) => leader.transferLeadership(to?.id ?? null, { timeoutMs: this.#timeoutMs }));
    });
  }

  /**
   * Replaces a node whose data is lost or corrupt, either with another node or by adding it again under its own ID.
   * Retries until the old member is removed.
   */
  async repair(node: SimNode): Promise<void> {
    if (this.#cluster.lost.has(node)) {
      return;
    }
    this.#cluster.lost.add(node);
    const rejoins = this.#random.chance(0.5);
    let isReplaced = rejoins;
    await this.#until(async () => {
      if (!this.#isMember(node.id)) {
        return true;
      }
      if (!isReplaced) {
        isReplaced = await this.#addReplacement(node);
      }
      const result = await this.#atLeader((leader) => leader.removeMember(node.id, { timeoutMs: this.#timeoutMs }));
      return result.isOk || !this.#isMember(node.id);
    });
    this.#cluster.lost.delete(node);
    if (!rejoins) {
      return;
    }
    await this.#job(async () => {
      for (let attempt = 0; attempt < JOIN_ATTEMPTS; attempt += 1) {
        if (this.#cluster.lost.has(node) || (await this.#join(node.id))) {
          return;
        }
        await this.#cluster.after(this.#random.between(0.1, 1) * this.#unitMs);
      }
    });
  }

  /**
   * A node with a torn last write needs all voters for an election. If one is permanently gone, the operator accepts
   * the risk, but only on nodes that really lost nothing: the oracles allow no lost write. Runs until the simulation ends.
   */
  async acceptLossWhenStuck(downForever: ReadonlySet<SimNode>): Promise<void> {
    const cluster = this.#cluster;
    for (;;) {
      await cluster.after(STUCK_TIMEOUTS * this.#unitMs);
      const voters = cluster
        .voterSets()
        .flat()
        .map((id) => cluster.node(id));
      const isVoterGone = voters.some((node) => downForever.has(node) || node.hasReplacedDisk);
      for (const node of isVoterGone ? cluster.upNodes() : []) {
        if (node.disk.hardState.lostUpTo !== null && !node.hasLostEntries) {
          void callNode(node, (kvNode) => kvNode.acceptLogLoss());
        }
      }
    }
  }

  /** Adds a voter. A node that lost its disk during an earlier attempt has to be removed first. */
  async #join(id: NodeId): Promise<boolean> {
    const result = await this.#addVoter(id);
    if (!result.isOk && result.code === 'PEER_REFUSED') {
      await this.#atLeader((leader) => leader.removeMember(id, { timeoutMs: this.#timeoutMs }));
    }
    return result.isOk;
  }

  async #replace(node: SimNode): Promise<void> {
    if ((await this.#addReplacement(node)) && this.#mayRemove(node.id)) {
      await this.#shrink((leader) => leader.removeMember(node.id, { timeoutMs: this.#timeoutMs }));
    }
  }

  /** Adds a node with the same role. If no spare machine is left, the cluster shrinks instead. */
  async #addReplacement(node: SimNode): Promise<boolean> {
    const membership = this.#cluster.membership();
    const isVoter = membership?.configs.some((config) => config.includes(node.id)) === true;
    const spare = this.#newNode();
    if (spare === null) {
      return true;
    }
    const result = await (isVoter ? this.#addVoter(spare.id) : this.#addLearner(spare.id));
    return result.isOk;
  }

  #newNode(): SimNode | null {
    const { nodes } = this.#cluster;
    const idle = nodes.find(
      (node) => node.isUp && node.core !== null && node.core.log.lastIndex === 0 && !this.#isMember(node.id),
    );
    if (idle !== undefined) {
      return idle;
    }
    if (nodes.length >= NODES_MAX) {
      return null;
    }
    const node = this.#cluster.addNode();
    node.start();
    return node;
  }

  /** Calls the leader. After an unknown outcome, remembers that the leader may still add the voter. */
  async #addVoter(id: NodeId): Promise<CallResult<void>> {
    this.#replaceCorruptDisk(id);
    const leadership = this.#currentLeadership();
    if (leadership !== null) {
      this.#growing.set(leadership, id);
    }
    const options = { timeoutMs: this.#timeoutMs };
    const result = await this.#atLeader((leader) => leader.addVoter(id, this.#addressOf(id), options));
    const isOpen = !result.isOk && (result.code === 'INDETERMINATE' || result.code === 'TIMEOUT');
    if (leadership !== null && !isOpen) {
      this.#growing.delete(leadership);
    }
    return result;
  }

  /**
   * Replaces a corrupt disk before the node is added. The corruption is undetected, but a quorum could come to depend
   * on it.
   */
  #replaceCorruptDisk(id: NodeId): void {
    const node = this.#cluster.nodes.find((other) => other.id === id);
    if (node?.isCorrupt !== true) {
      return;
    }
    node.crash();
    node.loseDisk();
    node.start();
  }

  #addLearner(id: NodeId): Promise<CallResult<void>> {
    const blocking = this.#random.chance(0.5);
    const options = { blocking, timeoutMs: this.#timeoutMs };
    return this.#atLeader((leader) => leader.addLearner(id, this.#addressOf(id), options));
  }

  #addressOf(id: NodeId): string {
    return this.#cluster.nodes.find((node) => node.id === id)?.address ?? addressOf(id);
  }

  #currentLeadership(): Leadership | null {
    const leader = this.#cluster.leader();
    const term = leader?.core?.hardState.term;
    return leader === null || term === undefined ? null : { leader, incarnation: leader.incarnation, term };
  }

  /** Includes a node whose addition the leader has appended but not committed. */
  #isMember(id: NodeId): boolean {
    const decided = this.#cluster.membership();
    const planned = this.#cluster.leader()?.core?.membership.effective.membership;
    // While the cluster is bootstrapping, any node may be a member.
    return decided === null || decided.nodes.has(id) || planned?.nodes.has(id) === true;
  }

  /** True if every voter set would still have a quorum of intact nodes without this one. */
  #mayRemove(id: NodeId): boolean {
    const cluster = this.#cluster;
    const sets = cluster.voterSets();
    const isGone = (other: NodeId): boolean => cluster.has(other) && cluster.isLost(cluster.node(other));
    if (this.isShrinking && cluster.nodes.some((node) => cluster.isLost(node))) {
      return false;
    }
    return (
      sets.length > 0 &&
      sets.every((set) => {
        const left = set.filter((other) => other !== id);
        return 2 * left.filter((other) => !isGone(other)).length > left.length;
      })
    );
  }

  /** Calls the leader. After an unknown outcome, remembers that the leader may still shrink the cluster. */
  async #shrink<T>(call: (leader: KvNode) => Promise<T>): Promise<CallResult<T>> {
    const leadership = this.#currentLeadership();
    if (leadership !== null) {
      this.#shrinking.add(leadership);
    }
    const result = await this.#atLeader(call);
    if (leadership !== null && (result.isOk || result.code !== 'INDETERMINATE')) {
      this.#shrinking.delete(leadership);
    }
    return result;
  }

  /** Calls the current leader. */
  async #atLeader<T>(call: (leader: KvNode) => Promise<T>): Promise<CallResult<T>> {
    const leader = this.#cluster.leader();
    if (leader === null) {
      return { isOk: false, code: 'NO_LEADER', message: 'there is no leader' };
    }
    const result = await callNode(leader, call);
    const { trace } = this.#cluster;
    if (trace.isOn) {
      trace.line(leader.id, `operator call returns ${result.isOk ? 'ok' : `${result.code}: ${result.message}`}`);
    }
    if (!result.isOk && result.code === 'UNEXPECTED') {
      this.#cluster.fail({ message: `an operator call failed: ${result.message}`, isInvariant: false });
    }
    return result;
  }

  async #job(work: () => Promise<void>): Promise<void> {
    this.#jobs += 1;
    await work();
    this.#jobs -= 1;
  }

  /** Retries until `attempt` returns true. */
  async #until(attempt: () => Promise<boolean>): Promise<void> {
    this.#jobs += 1;
    while (!(await attempt())) {
      await this.#cluster.after(this.#random.between(0.1, 1) * this.#unitMs);
    }
    this.#jobs -= 1;
  }

  get #timeoutMs(): number {
    return 5 * this.#unitMs;
  }
}

function isStillLeading({ leader, incarnation, term }: Leadership): boolean {
  const { core } = leader;
  return leader.incarnation === incarnation && core?.role.name === 'leader' && core.hardState.term === term;
}
