/** The simulated network between all nodes. It routes packets and decides their latency and loss. */

import type { NodeId } from 'zlayer-consensus';
import type { InboundHandler, Message } from 'zlayer-consensus/ports';
import type { SeededRandom } from '../../seeded-random.ts';
import type { SimProcess } from '../time/sim-process.ts';
import type { Timeline } from '../time/timeline.ts';
import { type Lane, Link, type LinkRule } from './link.ts';

/** Returns the address of a node. Each node has its own machine, and gets a new `port` when it moves. */
export function addressOf(nodeId: NodeId, port: number = 1): string {
  return `n${nodeId}:${port}`;
}

/** Returns the ID of the node at an address, or `null` if the address is malformed. */
export function machineAt(addr: string): NodeId | null {
  const id = Number(/^n(\d+):\d+$/.exec(addr)?.[1]);
  return Number.isSafeInteger(id) ? id : null;
}

export interface VirtualNetworkDeps {
  readonly timeline: Timeline;
  readonly random: SeededRandom;
  /** The upper bound for the base latency of a link. */
  readonly latencyMaxMs: number;
  /** The maximum time to detect that a peer is unreachable. */
  readonly detectionMaxMs: number;
  /**
   * The probability that a connection calls `PeerEvents.onGone`, the hint that its peer's process has ended. The
   * probability applies when the process really ends. It also applies when a link fault begins, in which case the hint
   * is a false alarm. Default 0, as if every crash took down the whole machine, which then sends no hint.
   */
  readonly goneHintRate?: number;
  /** Called for every message when it is sent. */
  readonly onSend?: (from: NodeId, to: NodeId, message: Message) => void;
  /** Called for every message when it arrives. */
  readonly onArrive?: (from: NodeId, to: NodeId, message: Message) => void;
  /** Called for other events that belong in the trace. */
  readonly onEvent?: (nodeId: NodeId, text: string) => void;
}

/** Why a packet was not delivered: random loss, a cut link, or no process listening on the port. */
export type LossReason = 'lost' | 'cut' | 'no-listener';

export interface Packet {
  readonly from: NodeId;
  readonly to: NodeId;
  /**
   * The address to which the sender has connected. Omitted for a response, which uses the connection of its request.
   */
  readonly addr?: string;
  readonly lane: Lane;
  /** True if the packet may be delivered twice. */
  readonly isDuplicable: boolean;
  /** Runs in the receiver's process. */
  readonly deliver: (endpoint: SimEndpoint) => void;
  /** Called, outside any process, when the packet has reached the receiver's machine or is lost. */
  readonly onLeft?: () => void;
  /** Called, outside any process, when the packet is lost. The sender cannot have detected the loss yet. */
  readonly lose: (reason: LossReason) => void;
}

/**
 * A connection that can be told that its peer seems to be gone. `hintAfter` calls `PeerEvents.onGone` after a delay.
 */
export interface HintListener {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly hintAfter: (delayMs: number) => void;
}

/** An upper bound of the node IDs, used to combine two IDs into the key of a link. */
const NODES_MAX = 4096;

export class VirtualNetwork {
  readonly timeline: Timeline;
  readonly onSend: NonNullable<VirtualNetworkDeps['onSend']>;
  readonly onArrive: NonNullable<VirtualNetworkDeps['onArrive']>;
  readonly onEvent: NonNullable<VirtualNetworkDeps['onEvent']>;
  readonly #random: SeededRandom;
  readonly #latencyMaxMs: number;
  readonly #detectionMaxMs: number;
  readonly #endpoints = new Map<NodeId, SimEndpoint>();
  readonly #links = new Map<number, Link>();
  readonly #rules = new Set<LinkRule>();
  readonly #goneHintRate: number;
  readonly #hintRandom: SeededRandom;
  /**
   * The connections that can get a hint (see `VirtualNetworkDeps.goneHintRate`). A connection is removed at the first
   * crash or fault that affects it, and adds itself again when it next reaches its peer.
   */
  readonly hintListeners: Set<HintListener> = new Set();
  /**
   * The nodes that accept no connections, as if they were behind a failed proxy. The value says how an attempt to
   * connect fails. Connections that these nodes open themselves still work in both directions.
   */
  readonly closedPorts: Map<NodeId, LossReason> = new Map();
  /** The CPU time that the receiver spends on each packet. */
  arrivalCostMs = 0;

  constructor(deps: VirtualNetworkDeps) {
    this.timeline = deps.timeline;
    this.onSend = deps.onSend ?? (() => undefined);
    this.onArrive = deps.onArrive ?? (() => undefined);
    this.onEvent = deps.onEvent ?? (() => undefined);
    this.#random = deps.random;
    this.#latencyMaxMs = deps.latencyMaxMs;
    this.#detectionMaxMs = deps.detectionMaxMs;
    this.#goneHintRate = deps.goneHintRate ?? 0;
    this.#hintRandom = deps.random.fork('hints');
  }

  register(endpoint: SimEndpoint): void {
    this.#endpoints.set(endpoint.nodeId, endpoint);
    endpoint.onGone(() => this.#hintGone((_from, to) => to === endpoint.nodeId));
  }

  isCut(from: NodeId, to: NodeId): boolean {
    return this.#link(from, to).isCut;
  }

  /** Adds a rule, and returns a function that removes it. */
  add(rule: LinkRule): () => void {
    this.#rules.add(rule);
    this.#hintGone(rule.applies);
    this.#updateLinks();
    return () => {
      const wasActive = this.#rules.delete(rule);
      if (wasActive) {
        this.#updateLinks();
      }
    };
  }

  /** Removes all rules. */
  heal(): void {
    this.#rules.clear();
    this.#updateLinks();
  }

  /** Draws the time until a broken connection is detected. */
  detectionMs(): number {
    return this.#random.between(0, this.#detectionMaxMs);
  }

  transmit(packet: Packet): void {
    const link = this.#link(packet.from, packet.to);
    if (link.isCut || link.isLost()) {
      packet.onLeft?.();
      packet.lose(link.isCut ? 'cut' : 'lost');
      return;
    }
    this.#send(link, packet);
    if (packet.isDuplicable && link.isDuplicated()) {
      this.#send(link, copyOf(packet));
    }
  }

  /** True if the node's process is listening. If `addr` is given, the process must be listening at that address. */
  isListening(nodeId: NodeId, addr?: string): boolean {
    const endpoint = this.#endpoints.get(nodeId);
    if (endpoint?.isOpen !== true) {
      return false;
    }
    return addr === undefined || addr === endpoint.addr;
  }

  #hintGone(applies: LinkRule['applies']): void {
    for (const listener of this.hintListeners) {
      if (applies(listener.from, listener.to)) {
        this.hintListeners.delete(listener);
        if (this.#hintRandom.chance(this.#goneHintRate)) {
          listener.hintAfter(this.#hintRandom.between(1, 4) * this.#latencyMaxMs);
        }
      }
    }
  }

  #send(link: Link, packet: Packet): void {
    const { timeline } = this;
    const delayMs = link.arrivalMs(timeline.nowMs, packet.lane) - timeline.nowMs;
    timeline.after(delayMs, () => this.#arrive(link, packet));
  }

  #arrive(link: Link, packet: Packet): void {
    packet.onLeft?.();
    // A partition also drops packets that are in flight.
    if (link.isCut) {
      packet.lose('cut');
      return;
    }
    const closed = packet.addr === undefined ? undefined : this.closedPorts.get(packet.to);
    if (closed !== undefined) {
      packet.lose(closed);
      return;
    }
    const endpoint = this.#endpoints.get(packet.to);
    if (endpoint === undefined || !this.isListening(packet.to, packet.addr)) {
      packet.lose('no-listener');
      return;
    }
    // If the process dies before it reads the packet, the packet is lost and the connection breaks.
    const forget = endpoint.onGone(() => packet.lose('no-listener'));
    endpoint.process.io(() => {
      forget();
      if (this.arrivalCostMs > 0) {
        endpoint.process.spend(this.arrivalCostMs);
      }
      if (endpoint.isOpen) {
        packet.deliver(endpoint);
      }
    });
  }

  #link(from: NodeId, to: NodeId): Link {
    const key = from * NODES_MAX + to;
    const known = this.#links.get(key);
    if (known !== undefined) {
      return known;
    }
    const link = new Link({ from, to }, this.#random.fork(`${from}-${to}`), this.#latencyMaxMs);
    link.update(this.#rules);
    this.#links.set(key, link);
    return link;
  }

  #updateLinks(): void {
    for (const link of this.#links.values()) {
      link.update(this.#rules);
    }
  }
}

/**
 * Returns the duplicate of a packet. Its arrival or loss is not reported to the sender, which knows only of the
 * original.
 */
function copyOf(packet: Packet): Packet {
  return { ...packet, onLeft: () => undefined, lose: () => undefined };
}

/** A running node, as the simulated network sees it. */
export class SimEndpoint {
  readonly nodeId: NodeId;
  readonly addr: string;
  readonly process: SimProcess;
  readonly inbound: InboundHandler;
  #isOpen = true;
  readonly #onGone = new Set<() => void>();

  constructor(node: { readonly nodeId: NodeId; readonly addr: string }, process: SimProcess, inbound: InboundHandler) {
    this.nodeId = node.nodeId;
    this.addr = node.addr;
    this.process = process;
    this.inbound = inbound;
  }

  /** True if the node is accepting messages. */
  get isOpen(): boolean {
    return this.#isOpen && this.process.isAlive;
  }

  /** Calls `listener` when the endpoint closes. Returns a function that removes the listener. */
  onGone(listener: () => void): () => void {
    this.#onGone.add(listener);
    return () => this.#onGone.delete(listener);
  }

  /** Breaks all connections. Called when the node closes its network or its process dies. */
  close(): void {
    if (!this.#isOpen) {
      return;
    }
    this.#isOpen = false;
    const listeners = [...this.#onGone];
    this.#onGone.clear();
    for (const listener of listeners) {
      listener();
    }
  }
}
