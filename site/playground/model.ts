/**
 * The state of the playground: five real cores in the harness of the core's tests, observed by the same safety oracle.
 * This file only decides when messages are delivered and when time passes.
 */
import type { Entry } from '../../packages/consensus/src/core/entry.ts';
import type { LogIndex, NodeId, Term } from '../../packages/consensus/src/core/ids.ts';
import type { RoleName } from '../../packages/consensus/src/core/role/role.ts';
import { CoreCluster } from '../../packages/consensus/test/support/core-cluster.ts';
import { textOf } from '../../packages/consensus/test/support/core-kit.ts';
import type { Envelope, TestNode } from '../../packages/consensus/test/support/core-node.ts';
import { SafetyOracle } from '../../packages/consensus/test/support/safety-oracle.ts';
import { describeMessage } from '../../tools/simulator/cluster/describe-message.ts';

export interface EntryView {
  readonly index: LogIndex;
  readonly term: Term;
  /** Empty for the blank entry that each leader appends first. */
  readonly value: string;
  /** True if this node knows that the entry is committed. */
  readonly isCommitted: boolean;
}

export interface NodeView {
  readonly id: NodeId;
  readonly role: RoleName | 'crashed';
  readonly term: Term;
  readonly votedFor: NodeId | null;
  /** True if the node is on the far side of the partition. */
  readonly isCutOff: boolean;
  readonly log: readonly EntryView[];
}

export interface MessageView {
  /** Identifies the message for as long as it is in flight. */
  readonly key: symbol;
  readonly envelope: Envelope;
  readonly text: string;
}

const VOTERS = [1, 2, 3, 4, 5];

/** Longer than in production, so that an election timeout is only a few heartbeats away. */
const HEARTBEAT_INTERVAL_MS = 400;

/** Every method that changes the cluster throws a `SafetyViolation` if a property of figure 3 no longer holds. */
export class PlaygroundModel {
  readonly #cluster: CoreCluster;
  readonly #oracle: SafetyOracle;
  readonly #cutOff = new Set<NodeId>();
  readonly #keys = new WeakMap<Envelope, symbol>();
  #proposals = 0;

  /** @param seed Determines the election timeouts. */
  constructor(seed: number) {
    this.#cluster = new CoreCluster({ voters: VOTERS, seed, options: { heartbeatIntervalMs: HEARTBEAT_INTERVAL_MS } });
    this.#oracle = new SafetyOracle(this.#cluster.nodes);
  }

  get nowMs(): number {
    return this.#cluster.clock.nowMs;
  }

  get nodes(): readonly NodeView[] {
    return [...this.#cluster.nodes.values()].map((node) => ({
      id: node.id,
      role: node.isAlive ? node.role : 'crashed',
      term: node.term,
      votedFor: node.disk.hardState.votedFor,
      isCutOff: this.#cutOff.has(node.id),
      log: node.entries.map((entry) => entryViewOf(node, entry)),
    }));
  }

  /** The messages in flight, oldest first. */
  get messages(): readonly MessageView[] {
    return this.#cluster.pool.map((envelope) => {
      const { cargo } = envelope;
      const key = this.#keys.get(envelope) ?? Symbol('message');
      this.#keys.set(envelope, key);
      return { key, envelope, text: cargo.type === 'message' ? describeMessage(cargo.message) : cargo.type };
    });
  }

  /** Delivers the oldest message. If none is in flight, advances time to the next timer. */
  step(): void {
    const [oldest] = this.#cluster.pool;
    if (oldest === undefined) {
      this.#fireNextTimer();
    } else {
      this.deliver(oldest);
    }
  }

  /** Like `step`, but for all messages that are in flight now. Their responses stay in flight. */
  round(): void {
    for (let count = Math.max(1, this.#cluster.pool.length); count > 0; count -= 1) {
      this.step();
    }
  }

  /** The message is lost if its recipient has crashed, or is on the other side of the partition. */
  deliver(envelope: Envelope): void {
    this.#cluster.deliverOnce((other) => other === envelope);
    this.#observe();
  }

  drop(envelope: Envelope): void {
    this.#cluster.drop((other) => other === envelope);
  }

  /** Proposes the next value (`v1`, `v2`, ...) and returns it. Returns `null` if the node does not accept writes. */
  propose(id: NodeId): string | null {
    const node = this.#cluster.node(id);
    const value = `v${this.#proposals + 1}`;
    const isAccepted = node.isAlive && node.propose(value).accepted === 1;
    this.#proposals += isAccepted ? 1 : 0;
    this.#observe();
    return isAccepted ? value : null;
  }

  /** Crashes a running node, or restarts a crashed one from its disk. */
  toggleCrash(id: NodeId): void {
    if (this.#cluster.node(id).isAlive) {
      this.#cluster.crash(id);
    } else {
      this.#cluster.restart(id);
    }
    this.#observe();
  }

  /** Moves a node to the other side of the partition. The nodes that are cut off can still reach each other. */
  togglePartition(id: NodeId): void {
    if (!this.#cutOff.delete(id)) {
      this.#cutOff.add(id);
    }
    const others = VOTERS.filter((other) => !this.#cutOff.has(other));
    this.#cluster.partition([...this.#cutOff], others);
  }

  #fireNextTimer(): void {
    const running = [...this.#cluster.nodes.values()].filter(({ isAlive }) => isAlive);
    const dueMs = Math.min(...running.map(({ core }) => (core.hasNotice ? this.nowMs : core.deadlineMs)));
    if (!Number.isFinite(dueMs)) {
      return;
    }
    // At least 1 ms, so that time also passes if a tick does not move its deadline.
    this.#cluster.skip(Math.max(1, Math.ceil(dueMs - this.nowMs)));
    for (const node of running) {
      node.tick();
    }
    this.#observe();
  }

  #observe(): void {
    this.#cluster.collect();
    for (const node of this.#cluster.nodes.values()) {
      this.#oracle.observe(node);
      // The harness records all effects for assertions, which would grow without limit in an open tab.
      node.history.length = 0;
    }
  }
}

function entryViewOf(node: TestNode, { logId: { index, term }, kind, payload }: Entry): EntryView {
  return { index, term, value: kind === 'normal' ? textOf(payload) : '', isCommitted: index <= node.commitIndex };
}
