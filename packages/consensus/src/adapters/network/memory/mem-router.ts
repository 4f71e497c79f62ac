/**
 * Routes packets between the nodes of a `MemHub`, unless their link is cut. While no link is cut, a message bypasses
 * the router after checking one flag. The testing package adds other faults in a subclass.
 */
import { whenAborted } from '../../../base/abort.ts';
import { ConfigError, IndeterminateError, UnreachableError } from '../../../base/errors.ts';
import type { Envelope, InboundHandler } from '../../../base/ports/network.ts';
import type { Message } from '../../../core/message.ts';

/** A Raft message or its reply, between two addresses. */
export interface MessagePacket {
  readonly from: string;
  readonly to: string;
  readonly envelope: Envelope;
  readonly message: Message;
  /** Passes the message to its receiver. */
  readonly deliver: () => void;
}

/** A request, a handshake or a response on its way from one address to another. */
export interface CallPacket {
  readonly from: string;
  readonly to: string;
  readonly bytes: number;
  readonly signal: AbortSignal;
}

/**
 * What the sender of a message observes.
 * - `sent`: the network has accepted the message, which does not mean that it arrives.
 * - `full`: the queue for this peer is full.
 * - `unreachable`: the link is cut.
 */
export type SendResult = 'sent' | 'full' | 'unreachable';

export class MemRouter {
  readonly #endpoints = new Map<string, MemEndpoint>();
  readonly #cuts = new Set<string>();
  readonly #isolated = new Set<string>();

  /** True if no fault is active, so that messages can go directly to their target. */
  get isFaultFree(): boolean {
    return this.#cuts.size === 0 && this.#isolated.size === 0;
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

  send({ from, to, deliver }: MessagePacket): SendResult {
    if (this.isCut(from, to)) {
      return 'unreachable';
    }
    deliver();
    return 'sent';
  }

  /**
   * Resolves when the packet has arrived.
   * @throws UnreachableError if the link is cut, or the signal's reason
   */
  async transmit({ from, to, signal }: CallPacket): Promise<void> {
    signal.throwIfAborted();
    if (this.isCut(from, to)) {
      throw linkCutError(from, to);
    }
  }

  isolate(addr: string): void {
    this.#isolated.add(addr);
  }

  cut(from: string, to: string): void {
    this.#cuts.add(direction(from, to));
  }

  /** Ends the faults that involve one address. */
  healAddr(addr: string): void {
    this.#isolated.delete(addr);
    for (const key of [...this.#cuts]) {
      if (endsOf(key).includes(addr)) {
        this.#cuts.delete(key);
      }
    }
  }

  healAll(): void {
    this.#cuts.clear();
    this.#isolated.clear();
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
      const stopListening = whenAborted(signal, () => fail(signal.reason));
      const release = (): void => {
        this.#fails.delete(fail);
        stopListening();
      };
      const fail = (reason: unknown): void => {
        release();
        reject(reason);
      };
      this.#fails.add(fail);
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

/** The error for a link that the hub has cut. */
export function linkCutError(from: string, to: string): UnreachableError {
  return new UnreachableError(to, `the hub has cut the link from ${from}; heal() restores it`);
}

/** The error for an address without a node. */
export function noNodeError(addr: string): UnreachableError {
  return new UnreachableError(addr, 'no open network of the hub has this address; is the node started?');
}
