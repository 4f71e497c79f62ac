/**
 * Routes packets between the nodes of a `MemHub`, and injects faults. Without faults, a message bypasses the router
 * after checking one flag.
 */
import { BusyError, ConfigError, IndeterminateError, UnreachableError } from '../../base/errors.ts';
import type { Message } from '../../core/message.ts';
import type { Random, Timers } from '../../ports/clock.ts';
import type { Envelope, InboundHandler } from '../../ports/network.ts';

interface MemRouterOptions {
  readonly timers: Timers | null;
  readonly random: Random | null;
  readonly maxQueueBytes: number;
}

/** The delivery delay, drawn uniformly from `[minMs, maxMs]` for each message. */
export interface MemDelay {
  readonly minMs: number;
  readonly maxMs: number;
  /** If true, messages arrive in the order in which they were sent. Default `true`. */
  readonly keepOrder?: boolean;
}

/**
 * - `sent`: the packet was delivered, or will be.
 * - `lost`: the packet was dropped silently.
 * - `full`: the queue for this peer is full.
 * - `unreachable`: the link is cut, which the sender can observe.
 */
type RouteResult = 'sent' | 'lost' | 'full' | 'unreachable';

interface Delivery {
  readonly bytes: number;
  readonly deliver: () => void;
}

/** The queued deliveries for one address, or for one direction of a link. */
interface DeliveryQueue {
  bytes: number;
  readonly deliveries: Delivery[];
}

export class MemRouter {
  readonly #options: MemRouterOptions;
  readonly #endpoints = new Map<string, MemEndpoint>();
  readonly #cuts = new Set<string>();
  readonly #isolated = new Set<string>();
  /** The queue of each address that hangs. */
  readonly #hanging = new Map<string, DeliveryQueue>();
  /** The delayed deliveries of each link direction. */
  readonly #delayed = new Map<string, DeliveryQueue>();
  #delay: MemDelay | null = null;
  #dropRate = 0;
  #duplicateRate = 0;
  #filter: MemMessageFilter | null = null;
  #isFaultFree = true;

  constructor(options: MemRouterOptions) {
    this.#options = options;
  }

  /** True if no fault is active, so that messages can go directly to their target. */
  get isFaultFree(): boolean {
    return this.#isFaultFree;
  }

  get filter(): MemMessageFilter | null {
    return this.#filter;
  }

  register(endpoint: MemEndpoint): void {
    if (this.#endpoints.has(endpoint.addr)) {
      const rule = 'is in use by another open network of this hub';
      throw new ConfigError([{ field: 'addr', value: endpoint.addr, rule }]);
    }
    this.#endpoints.set(endpoint.addr, endpoint);
  }

  unregister(endpoint: MemEndpoint): void {
    if (this.#endpoints.get(endpoint.addr) === endpoint) {
      this.#endpoints.delete(endpoint.addr);
    }
  }

  find(addr: string): MemEndpoint | null {
    return this.#endpoints.get(addr) ?? null;
  }

  isCut(from: string, to: string): boolean {
    return this.#isolated.has(from) || this.#isolated.has(to) || this.#cuts.has(direction(from, to));
  }

  /** Routes a packet of `bytes`. `deliver` is called when it arrives, or twice if it is duplicated. */
  route(from: string, to: string, bytes: number, deliver: () => void): RouteResult {
    if (this.isCut(from, to)) {
      return 'unreachable';
    }
    if (this.#happens(this.#dropRate)) {
      return 'lost';
    }
    const hanging = this.#hanging.get(to);
    if (hanging !== undefined) {
      return this.#enqueue(hanging, { bytes, deliver }) ? 'sent' : 'full';
    }
    const copies = this.#happens(this.#duplicateRate) ? 2 : 1;
    for (let copy = 0; copy < copies; copy += 1) {
      if (this.#delay === null) {
        deliver();
      } else if (!this.#deliverLater(from, to, bytes, deliver)) {
        return 'full';
      }
    }
    return 'sent';
  }

  isolate(addr: string): void {
    this.#isolated.add(addr);
    this.#isFaultFree = false;
  }

  cut(from: string, to: string): void {
    this.#cuts.add(direction(from, to));
    this.#isFaultFree = false;
  }

  hang(addr: string): void {
    if (!this.#hanging.has(addr)) {
      this.#hanging.set(addr, { bytes: 0, deliveries: [] });
    }
    this.#isFaultFree = false;
  }

  delay(delay: MemDelay | null): void {
    this.#require('timers', delay !== null);
    this.#require('random', delay !== null);
    this.#delay = delay;
    this.#updateFaultFree();
  }

  drop(rate: number): void {
    this.#require('random', rate > 0);
    this.#dropRate = rate;
    this.#updateFaultFree();
  }

  duplicate(rate: number): void {
    this.#require('random', rate > 0);
    this.#duplicateRate = rate;
    this.#updateFaultFree();
  }

  setFilter(filter: MemMessageFilter | null): void {
    this.#filter = filter;
    this.#updateFaultFree();
  }

  /** Ends the faults of one address and delivers its queued packets. */
  healAddr(addr: string): void {
    this.#isolated.delete(addr);
    for (const key of [...this.#cuts]) {
      if (endsOf(key).includes(addr)) {
        this.#cuts.delete(key);
      }
    }
    const waiting = this.#hanging.get(addr);
    this.#hanging.delete(addr);
    this.#updateFaultFree();
    for (const { deliver } of waiting?.deliveries ?? []) {
      deliver();
    }
  }

  healAll(): void {
    this.#cuts.clear();
    this.#isolated.clear();
    this.#delay = null;
    this.#dropRate = 0;
    this.#duplicateRate = 0;
    this.#filter = null;
    for (const addr of [...this.#hanging.keys()]) {
      this.healAddr(addr);
    }
    this.#updateFaultFree();
  }

  #updateFaultFree(): void {
    const rates = this.#dropRate + this.#duplicateRate;
    const addressFaults = this.#cuts.size + this.#isolated.size + this.#hanging.size;
    this.#isFaultFree = rates === 0 && addressFaults === 0 && this.#delay === null && this.#filter === null;
  }

  #happens(rate: number): boolean {
    return rate > 0 && this.#options.random !== null && this.#options.random.next() < rate;
  }

  #require(what: 'timers' | 'random', isNeeded: boolean): void {
    if (isNeeded && this.#options[what] === null) {
      throw new TypeError(`this fault needs ${what}: pass { ${what} } to MemHub`);
    }
  }

  #enqueue(queue: DeliveryQueue, delivery: Delivery): boolean {
    // An empty queue accepts a packet of any size.
    if (queue.deliveries.length > 0 && queue.bytes + delivery.bytes > this.#options.maxQueueBytes) {
      return false;
    }
    queue.bytes += delivery.bytes;
    queue.deliveries.push(delivery);
    return true;
  }

  #deliverLater(from: string, to: string, bytes: number, deliver: () => void): boolean {
    const key = direction(from, to);
    const queue = this.#delayed.get(key) ?? { bytes: 0, deliveries: [] };
    this.#delayed.set(key, queue);
    const own: Delivery = { bytes, deliver };
    if (!this.#enqueue(queue, own)) {
      return false;
    }
    const keepOrder = this.#delay?.keepOrder ?? true;
    this.#setTimer(() => {
      // To keep the order, each timer delivers the oldest packet, whichever packet it was set for.
      const index = keepOrder ? 0 : queue.deliveries.indexOf(own);
      const [next] = queue.deliveries.splice(index, 1);
      if (next !== undefined) {
        queue.bytes -= next.bytes;
        next.deliver();
      }
    });
    return true;
  }

  #setTimer(callback: () => void): void {
    const { timers, random } = this.#options;
    if (timers !== null && random !== null && this.#delay !== null) {
      const { minMs, maxMs } = this.#delay;
      timers.setTimer(minMs + random.next() * (maxMs - minMs), callback);
    }
  }
}

/** Separates two addresses in a key. Addresses must not contain it. */
const SEPARATOR = '\u0000';

function direction(from: string, to: string): string {
  return `${from}${SEPARATOR}${to}`;
}

function endsOf(key: string): readonly string[] {
  return key.split(SEPARATOR);
}

/**
 * Decides whether to deliver each Raft message and reply. `unreachable` also reports an error to a message's sender.
 */
export type MemMessageFilter = (envelope: Envelope, message: Message) => 'deliver' | 'drop' | 'unreachable';

/** A node that is registered at an address of the hub. */
export class MemEndpoint {
  readonly addr: string;
  readonly inbound: InboundHandler;
  /** The inbound requests that this node has not responded to yet. */
  readonly serving: PendingCalls = new PendingCalls();
  #isOpen = true;

  constructor(addr: string, inbound: InboundHandler) {
    this.addr = addr;
    this.inbound = inbound;
  }

  get isOpen(): boolean {
    return this.#isOpen;
  }

  close(): void {
    this.#isOpen = false;
    this.serving.failAll(new IndeterminateError(`the network of ${this.addr} was closed during the call`));
  }
}

/** A set of pending calls that can all be rejected at once, when an endpoint or connection closes. */
export class PendingCalls {
  readonly #fails = new Set<(reason: unknown) => void>();

  /** Settles like `work`, unless the signal aborts or `failAll` is called first. */
  run<T>(work: Promise<T>, signal: AbortSignal): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      const onAbort = (): void => fail(signal.reason);
      const release = (): void => {
        this.#fails.delete(fail);
        signal.removeEventListener('abort', onAbort);
      };
      const fail = (reason: unknown): void => {
        release();
        reject(reason);
      };
      this.#fails.add(fail);
      signal.addEventListener('abort', onAbort, { once: true });
      work.then((value) => {
        release();
        resolve(value);
      }, fail);
      if (signal.aborted) {
        fail(signal.reason);
      }
    });
  }

  failAll(reason: unknown): void {
    for (const fail of [...this.#fails]) {
      fail(reason);
    }
  }
}

interface Packet {
  readonly router: MemRouter;
  readonly from: string;
  readonly to: string;
  readonly bytes: number;
  readonly signal: AbortSignal;
}

/**
 * Sends a request or response through the router, and resolves when it arrives.
 * @throws UnreachableError if it is lost or the link is cut, BusyError if the queue is full, or the signal's reason
 */
export async function transmit({ router, from, to, bytes, signal }: Packet): Promise<void> {
  signal.throwIfAborted();
  if (router.isFaultFree) {
    return;
  }
  let onAbort = (): void => undefined;
  try {
    await new Promise<void>((resolve, reject) => {
      onAbort = (): void => reject(signal.reason);
      signal.addEventListener('abort', onAbort, { once: true });
      const result = router.route(from, to, bytes, resolve);
      if (result !== 'sent') {
        reject(failureOf(result, from, to));
      }
    });
  } finally {
    signal.removeEventListener('abort', onAbort);
  }
}

function failureOf(result: Exclude<RouteResult, 'sent'>, from: string, to: string): Error {
  switch (result) {
    case 'unreachable':
      return linkCutError(from, to);
    case 'lost':
      return new UnreachableError(to, `the hub dropped a packet from ${from}`);
    case 'full':
      return new BusyError('maxQueueBytes', `the send queue for ${to} is full; retry later`);
  }
}

/** The error for a link that the hub has cut. */
export function linkCutError(from: string, to: string): UnreachableError {
  return new UnreachableError(to, `the hub has cut the link from ${from}; heal() restores it`);
}

/** The error for an address without a node. */
export function noNodeError(addr: string): UnreachableError {
  return new UnreachableError(addr, 'no open network of the hub has this address; is the node started?');
}
