/** What lies between the simulated nodes: who is where, and how long what takes to get there, if it does. */
import type { NodeId } from 'zlayer-consensus';
import type { Message } from 'zlayer-consensus/ports';
import type { SeededRandom } from '../../seeded-random.ts';
import type { Timeline } from '../time/timeline.ts';
import { type Lane, Link, type LinkRule } from './link.ts';
import type { SimEndpoint } from './sim-endpoint.ts';

export interface SimFabricParts {
  readonly timeline: Timeline;
  readonly random: SeededRandom;
  /** The slowest usual way, ms. */
  readonly latencyMaxMs: number;
  /** How long it takes at most to notice that a peer does not answer, ms. */
  readonly detectionMaxMs: number;
  /** Told of every message when it leaves. */
  readonly onSend: (from: NodeId, to: NodeId, message: Message) => void;
  /** Told of every message when it arrives. */
  readonly onArrive: (from: NodeId, to: NodeId, message: Message) => void;
  /** Told of everything else that may be of interest: a node, and what happened. */
  readonly onNews: (nodeId: NodeId, text: string) => void;
}

/** - `lost`: on the way. - `cut`: there is no way. - `nobody`: no process has the port open. */
export type LossReason = 'lost' | 'cut' | 'nobody';

export interface Parcel {
  readonly from: NodeId;
  readonly to: NodeId;
  /** Where on that machine, if it must be there. Default: wherever the node is. */
  readonly addr?: string;
  readonly lane: Lane;
  /** May it arrive twice? */
  readonly isDuplicable: boolean;
  /** Runs in the process of the receiver. */
  readonly deliver: (endpoint: SimEndpoint) => void;
  /** It has reached the machine of the receiver, or is lost. Runs outside of all processes. */
  readonly onLeft?: () => void;
  /** Runs outside of all processes: nobody knows yet. */
  readonly lose: (reason: LossReason) => void;
}

/** More nodes than any run has. */
const NODES_MAX = 4096;

export class SimFabric {
  readonly timeline: Timeline;
  readonly onSend: SimFabricParts['onSend'];
  readonly onArrive: SimFabricParts['onArrive'];
  readonly onNews: SimFabricParts['onNews'];
  readonly #random: SeededRandom;
  readonly #latencyMaxMs: number;
  readonly #detectionMaxMs: number;
  readonly #endpoints = new Map<NodeId, SimEndpoint>();
  readonly #links = new Map<number, Link>();
  readonly #rules = new Set<LinkRule>();
  /** How long whatever arrives keeps the processor of its receiver busy, ms. */
  arrivalCostMs = 0;

  constructor(parts: SimFabricParts) {
    this.timeline = parts.timeline;
    this.onSend = parts.onSend;
    this.onArrive = parts.onArrive;
    this.onNews = parts.onNews;
    this.#random = parts.random;
    this.#latencyMaxMs = parts.latencyMaxMs;
    this.#detectionMaxMs = parts.detectionMaxMs;
  }

  register(endpoint: SimEndpoint): void {
    this.#endpoints.set(endpoint.nodeId, endpoint);
  }

  isCut(from: NodeId, to: NodeId): boolean {
    return this.#link(from, to).isCut;
  }

  /** The largest message that the other side takes now. */
  maxBytes(from: NodeId, to: NodeId): number {
    return this.#link(from, to).maxBytes;
  }

  /** Adds a rule. Returns what ends it. */
  add(rule: LinkRule): () => void {
    this.#rules.add(rule);
    this.#updateLinks();
    return () => {
      if (this.#rules.delete(rule)) {
        this.#updateLinks();
      }
    };
  }

  /** Ends all rules. */
  heal(): void {
    this.#rules.clear();
    this.#updateLinks();
  }

  /** How long until somebody notices that nothing comes back any more, ms. */
  detectionMs(): number {
    return this.#random.between(0, this.#detectionMaxMs);
  }

  carry(parcel: Parcel): void {
    const link = this.#link(parcel.from, parcel.to);
    if (link.isCut || link.isLost()) {
      parcel.onLeft?.();
      parcel.lose(link.isCut ? 'cut' : 'lost');
      return;
    }
    this.#send(link, parcel);
    if (parcel.isDuplicable && link.isDuplicated()) {
      this.#send(link, copyOf(parcel));
    }
  }

  /** Is a process there? Without `addr`: anywhere on that machine. */
  isListening(nodeId: NodeId, addr?: string): boolean {
    const endpoint = this.#endpoints.get(nodeId);
    return endpoint?.isOpen === true && (addr ?? endpoint.addr) === endpoint.addr;
  }

  #send(link: Link, parcel: Parcel): void {
    const { timeline } = this;
    const delayMs = link.arrivalMs(timeline.nowMs, parcel.lane) - timeline.nowMs;
    timeline.after(delayMs, () => this.#arrive(link, parcel));
  }

  #arrive(link: Link, parcel: Parcel): void {
    parcel.onLeft?.();
    // A partition loses what is on its way.
    if (link.isCut) {
      parcel.lose('cut');
      return;
    }
    const endpoint = this.#endpoints.get(parcel.to);
    if (endpoint === undefined || !this.isListening(parcel.to, parcel.addr)) {
      parcel.lose('nobody');
      return;
    }
    // A process that dies before it has read something takes that with it, and the connection breaks.
    const forget = endpoint.onGone(() => parcel.lose('nobody'));
    endpoint.process.io(() => {
      forget();
      if (this.arrivalCostMs > 0) {
        endpoint.process.spend(this.arrivalCostMs);
      }
      if (endpoint.isOpen) {
        parcel.deliver(endpoint);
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

/** The sender learns only of one of the two. */
function copyOf(parcel: Parcel): Parcel {
  return { ...parcel, onLeft: () => undefined, lose: () => undefined };
}
