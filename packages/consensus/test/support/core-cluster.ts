/** A cluster of test nodes with a virtual clock, and a network that delivers in order unless a link is cut or held. */
import assert from 'node:assert/strict';
import { seededRandom } from '../../../../test/support/random.ts';
import { isSameLogId, type NodeId } from '../../src/core/ids.ts';
import type { Message } from '../../src/core/message.ts';
import type { CoreOptions } from '../../src/core/options.ts';
import { type Envelope, type TestClock, TestNode, type TestNodeInit } from './core-node.ts';

export interface ClusterInit {
  /** The voters. Default: all nodes. */
  readonly voters?: readonly NodeId[];
  readonly learners?: readonly NodeId[];
  /** The options of all nodes. */
  readonly options?: Partial<CoreOptions>;
  /** The stored state and options of individual nodes. May also add non-members. */
  readonly nodes?: Readonly<Record<NodeId, TestNodeInit>>;
  readonly seed?: number;
}

/** A cluster that exchanges more messages than this without time passing is assumed to be in a loop. */
const DELIVERIES_MAX = 100_000;

export class CoreCluster {
  readonly clock: TestClock = { nowMs: 0 };
  readonly nodes: Map<NodeId, TestNode> = new Map();
  /** The messages in flight, oldest first. */
  pool: Envelope[] = [];
  /** Called for every envelope that is sent. Returning `false` drops it. */
  filter: (envelope: Envelope) => boolean = () => true;
  /** Called for every envelope when it reaches its destination. */
  onArrival: (envelope: Envelope, isLost: boolean) => void = () => {};
  readonly #cut = new Set<string>();
  readonly #held = new Set<string>();

  constructor({ voters, learners = [], options = {}, nodes = {}, seed = 1 }: ClusterInit) {
    const others = Object.keys(nodes).map(Number);
    const ids = [...new Set([...(voters ?? []), ...learners, ...others])].sort((a, b) => a - b);
    const stored = { voters: voters ?? ids.filter((id) => !learners.includes(id)), learners };
    for (const id of ids) {
      const own = nodes[id] ?? {};
      const random = seededRandom(seed * 1000 + id);
      const init = { ...stored, ...own, id, clock: this.clock, options: { random, ...options, ...own.options } };
      this.nodes.set(id, new TestNode(init));
    }
  }

  node(id: NodeId): TestNode {
    const node = this.nodes.get(id);
    if (node === undefined) {
      throw new Error(`there is no node ${id}`);
    }
    return node;
  }

  get ids(): NodeId[] {
    return [...this.nodes.keys()];
  }

  /** The leaders of the highest term that has a leader. */
  get leader(): TestNode | null {
    const leaders = [...this.nodes.values()].filter((node) => node.isAlive && node.role === 'leader');
    return leaders.reduce<TestNode | null>(
      (best, node) => (best === null || node.term > best.term ? node : best),
      null,
    );
  }

  // The network.

  /** Drops all messages from one node to the other. The opposite direction still works. */
  cut(from: NodeId, to: NodeId): void {
    this.#cut.add(link(from, to));
  }

  cutBoth(a: NodeId, b: NodeId): void {
    this.cut(a, b);
    this.cut(b, a);
  }

  isolate(id: NodeId): void {
    for (const other of this.ids) {
      if (other !== id) {
        this.cutBoth(id, other);
      }
    }
  }

  /** Partitions the network, so that only nodes in the same group can reach each other. */
  partition(...groups: readonly (readonly NodeId[])[]): void {
    this.heal();
    for (const a of this.ids) {
      for (const b of this.ids) {
        if (a !== b && !groups.some((group) => group.includes(a) && group.includes(b))) {
          this.cut(a, b);
        }
      }
    }
  }

  /** Keeps the messages on this link in the pool until it is released. */
  hold(from: NodeId, to: NodeId): void {
    this.#held.add(link(from, to));
  }

  release(from: NodeId, to: NodeId): void {
    this.#held.delete(link(from, to));
  }

  /** Restores all links, or the links of one node. Held links stay held. */
  heal(id?: NodeId): void {
    if (id === undefined) {
      this.#cut.clear();
    } else {
      for (const other of this.ids) {
        this.#cut.delete(link(id, other));
        this.#cut.delete(link(other, id));
      }
    }
  }

  /** Moves the nodes' outgoing messages into the pool. */
  collect(): void {
    for (const node of this.nodes.values()) {
      for (const envelope of node.takeOutbox()) {
        if (this.filter(envelope)) {
          this.pool.push(envelope);
        }
      }
    }
  }

  /** Returns the messages in flight, optionally filtered by type and link. */
  messagesInFlight<Type extends Message['type']>(
    type: Type,
    from?: NodeId,
    to?: NodeId,
  ): Extract<Message, { type: Type }>[] {
    this.collect();
    return this.pool.flatMap((envelope) => {
      const { cargo } = envelope;
      const isOnLink = (from === undefined || envelope.from === from) && (to === undefined || envelope.to === to);
      // The cast is safe because the types are compared.
      return isOnLink && cargo.type === 'message' && cargo.message.type === type
        ? [cargo.message as Extract<Message, { type: Type }>]
        : [];
    });
  }

  /** Drops messages in flight. */
  drop(shouldDrop: (envelope: Envelope) => boolean): void {
    this.collect();
    this.pool = this.pool.filter((envelope) => !shouldDrop(envelope));
  }

  /**
   * Delivers the matching messages in the pool, but not their responses. Returns how many were delivered or dropped.
   */
  deliverOnce(accept: (envelope: Envelope) => boolean = () => true): number {
    this.collect();
    const isDue = (envelope: Envelope): boolean =>
      !this.#held.has(link(envelope.from, envelope.to)) && accept(envelope);
    const due = this.pool.filter(isDue);
    this.pool = this.pool.filter((envelope) => !isDue(envelope));
    for (const envelope of due) {
      this.#arrive(envelope);
    }
    this.collect();
    return due.length;
  }

  /** Delivers messages, including commit notices, until none is in flight. No time passes. */
  deliver(): void {
    let deliveries = 0;
    for (;;) {
      const delivered = this.deliverOnce();
      deliveries += delivered;
      assert.ok(deliveries < DELIVERIES_MAX, 'the cluster never becomes idle');
      if (delivered === 0 && !this.#tickNotices()) {
        break;
      }
    }
    this.assertSafe();
  }

  #tickNotices(): boolean {
    const noticing = [...this.nodes.values()].filter((node) => node.isAlive && node.core.hasNotice);
    for (const node of noticing) {
      node.tick();
    }
    return noticing.length > 0;
  }

  #arrive(envelope: Envelope): void {
    const { from, to, cargo } = envelope;
    const target = this.nodes.get(to);
    const isLost = target === undefined || !target.isAlive || this.#cut.has(link(from, to));
    this.onArrival(envelope, isLost);
    if (cargo.type === 'message') {
      if (!isLost) {
        target.receive(from, cargo.message);
      }
      return;
    }
    if (isLost) {
      const sender = this.node(from);
      if (sender.isAlive) {
        sender.step({ type: 'snapshot-send-failed', to, epoch: cargo.offer.epoch });
      }
      return;
    }
    if (cargo.type === 'snapshot') {
      target.receiveSnapshot(from, cargo.offer, cargo.snapshot);
    } else if (target.receiveOffer(from, cargo.offer)) {
      this.pool.push({ from, to, cargo: { type: 'snapshot', offer: cargo.offer, snapshot: cargo.snapshot } });
    }
  }

  // The clock.

  /** Advances time. Each node is ticked at its deadline, and messages are delivered immediately. */
  advance(ms: number): void {
    const endMs = this.clock.nowMs + ms;
    this.deliver();
    for (;;) {
      const dueMs = Math.min(...this.#alive().map((node) => node.core.deadlineMs));
      if (dueMs > endMs) {
        break;
      }
      this.clock.nowMs = Math.max(this.clock.nowMs, dueMs);
      for (const node of this.#alive()) {
        if (node.core.deadlineMs <= this.clock.nowMs) {
          node.tick();
        }
      }
      this.deliver();
      // If a tick does not move the deadline, retry slightly later.
      if (this.#alive().some((node) => node.core.deadlineMs <= this.clock.nowMs)) {
        this.clock.nowMs += 1;
      }
      if (this.clock.nowMs > endMs) {
        break;
      }
    }
    this.clock.nowMs = endMs;
  }

  /** Advances time without firing deadlines or delivering messages. */
  skip(ms: number): void {
    this.clock.nowMs += ms;
  }

  advanceUntil(condition: () => boolean, timeoutMs = 60_000): void {
    const endMs = this.clock.nowMs + timeoutMs;
    while (!condition()) {
      assert.ok(this.clock.nowMs < endMs, `not reached within ${timeoutMs} ms: ${condition}`);
      this.advance(10);
    }
  }

  #alive(): TestNode[] {
    return [...this.nodes.values()].filter((node) => node.isAlive);
  }

  // The nodes.

  /** Lets all promises to earlier leaders expire, and elects this node. Throws if it does not win. */
  elect(id: NodeId): TestNode {
    this.deliver();
    this.skip(this.node(id).options.electionTimeoutMinMs);
    this.node(id).campaign();
    this.deliver();
    assert.equal(this.node(id).role, 'leader', `node ${id} did not win the election`);
    return this.node(id);
  }

  crash(id: NodeId): void {
    this.collect();
    this.node(id).crash();
    this.pool = this.pool.filter((envelope) => envelope.to !== id);
  }

  restart(id: NodeId): void {
    this.node(id).restart();
  }

  /** Checks figure 3: one leader per term, and no two nodes apply different entries at one index. */
  assertSafe(): void {
    const leaders = new Map<number, NodeId>();
    let longest: TestNode | null = null;
    for (const node of this.nodes.values()) {
      if (node.isAlive && node.role === 'leader') {
        assert.equal(leaders.get(node.term), undefined, `two leaders in term ${node.term}`);
        leaders.set(node.term, node.id);
      }
      if (longest === null || node.applied.length > longest.applied.length) {
        longest = node;
      }
    }
    for (const node of this.nodes.values()) {
      for (const [position, entry] of node.applied.entries()) {
        const other = longest?.applied[position];
        if (other === entry) {
          continue;
        }
        const isSame = other !== undefined && isSameLogId(other.logId, entry.logId);
        assert.ok(isSame, `nodes ${longest?.id} and ${node.id} applied different entries at ${position + 1}`);
      }
    }
  }
}

function link(from: NodeId, to: NodeId): string {
  return `${from}>${to}`;
}
