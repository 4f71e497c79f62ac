/** A request to another process and its response, over a connection that may break at any point. */
import { IndeterminateError, type NodeId, UnreachableError } from 'zlayer-consensus';
import type { LossReason, SimEndpoint, VirtualNetwork } from './virtual-network.ts';

export interface ExchangeOptions<T> {
  readonly network: VirtualNetwork;
  readonly own: SimEndpoint;
  readonly to: { readonly nodeId: NodeId; readonly addr: string };
  readonly signal: AbortSignal;
  /** Aborted when the connection is closed. */
  readonly closing: AbortSignal;
  /** Runs in the remote process. Its signal is aborted when the caller stops waiting. */
  readonly work: (endpoint: SimEndpoint, signal: AbortSignal) => Promise<T>;
  /** Called in the remote process if the response was produced but not delivered. */
  readonly onOrphaned?: (value: T) => void;
}

/**
 * Runs `work` in the remote process, and resolves with its result.
 * @throws UnreachableError if the request was definitely not delivered.
 * @throws IndeterminateError if it may have been delivered.
 * @throws The signal's reason, or the error from the remote process.
 */
export function exchange<T>(options: ExchangeOptions<T>): Promise<T> {
  return new Promise((resolve, reject) => new Exchange(options, resolve, reject).start());
}

class Exchange<T> {
  readonly #options: ExchangeOptions<T>;
  readonly #resolve: (value: T) => void;
  readonly #reject: (error: unknown) => void;
  readonly #remote = new AbortController();
  #hasArrived = false;
  #isDone = false;
  #stopWatchingOwn: () => void = () => undefined;
  readonly #onAbort = (): void => this.#leave(this.#options.signal.reason);
  readonly #onClosing = (): void => this.#onClosed();

  constructor(options: ExchangeOptions<T>, resolve: (value: T) => void, reject: (error: unknown) => void) {
    this.#options = options;
    this.#resolve = resolve;
    this.#reject = reject;
  }

  start(): void {
    const { network, own, to, signal, closing } = this.#options;
    if (signal.aborted || closing.aborted) {
      this.#reject(signal.aborted ? signal.reason : closing.reason);
      return;
    }
    signal.addEventListener('abort', this.#onAbort, { once: true });
    closing.addEventListener('abort', this.#onClosing, { once: true });
    this.#stopWatchingOwn = own.onGone(() => this.#onOwnEnd());
    network.transmit({
      from: own.nodeId,
      to: to.nodeId,
      addr: to.addr,
      lane: 'large',
      isDuplicable: false,
      deliver: (endpoint) => this.#arrive(endpoint),
      lose: (reason) => this.#loseRequest(reason),
    });
  }

  /**
   * Ends the exchange when the caller's own endpoint closes. If the caller's process has died, the caller gets no
   * error, and only the remote side is notified.
   */
  #onOwnEnd(): void {
    const { own } = this.#options;
    if (own.process.isAlive) {
      this.#leave(new IndeterminateError(`the network of node ${own.nodeId} was closed`));
    } else {
      this.#finish(() => this.#abortRemote());
    }
  }

  #leave(reason: unknown): void {
    this.#finish(() => this.#reject(reason));
    this.#abortRemote();
  }

  /**
   * Fails the exchange when its connection is closed. If no peer is listening, no connection was established, so the
   * request cannot have been delivered.
   */
  #onClosed(): void {
    const { network, to, closing } = this.#options;
    const isUnsent = !this.#hasArrived && !network.isListening(to.nodeId, to.addr);
    this.#leave(isUnsent ? new UnreachableError(to.addr, 'no process is listening') : closing.reason);
  }

  #arrive(endpoint: SimEndpoint): void {
    this.#hasArrived = true;
    const stopWatching = endpoint.onGone(() => this.#failLater('the peer terminated'));
    const { work } = this.#options;
    const respond = (settle: () => void, onLost: () => void): void => {
      stopWatching();
      this.#respond(endpoint, settle, onLost);
    };
    try {
      work(endpoint, this.#remote.signal).then(
        (value) =>
          respond(
            () => this.#resolve(value),
            () => this.#options.onOrphaned?.(value),
          ),
        (error: unknown) =>
          respond(
            () => this.#reject(error),
            () => undefined,
          ),
      );
    } catch (error) {
      respond(
        () => this.#reject(error),
        () => undefined,
      );
    }
  }

  #respond(endpoint: SimEndpoint, settle: () => void, onLost: () => void): void {
    const { network, own } = this.#options;
    const lose = (): void => {
      endpoint.process.io(onLost);
      this.#failLater('the response was lost');
    };
    if (this.#isDone || !endpoint.isOpen) {
      onLost();
      return;
    }
    network.transmit({
      from: endpoint.nodeId,
      to: own.nodeId,
      lane: 'large',
      isDuplicable: false,
      deliver: (caller) => {
        if (caller === own && !this.#isDone) {
          this.#finish(settle);
        } else {
          endpoint.process.io(onLost);
        }
      },
      lose,
    });
  }

  #loseRequest(reason: LossReason): void {
    const { network, own, to } = this.#options;
    if (reason !== 'no-listener' || network.isCut(to.nodeId, own.nodeId)) {
      this.#failLater('the request may have been lost');
      return;
    }
    own.process.ioAfter(REFUSAL_MS, () =>
      this.#finish(() => this.#reject(new UnreachableError(to.addr, 'the connection was refused'))),
    );
  }

  /** Fails the exchange with an unknown outcome, after the time that it takes to detect a broken connection. */
  #failLater(reason: string): void {
    const { network, own, to } = this.#options;
    own.process.ioAfter(network.detectionMs(), () =>
      this.#finish(() => this.#reject(new IndeterminateError(`the connection to ${to.addr} broke: ${reason}`))),
    );
  }

  #abortRemote(): void {
    const { network, own, to } = this.#options;
    const abort = (): void => this.#remote.abort(new Error(`node ${own.nodeId} stopped waiting`));
    network.transmit({
      from: own.nodeId,
      to: to.nodeId,
      lane: 'large',
      isDuplicable: false,
      deliver: abort,
      lose: () => undefined,
    });
  }

  #finish(how: () => void): void {
    if (this.#isDone) {
      return;
    }
    this.#isDone = true;
    this.#options.signal.removeEventListener('abort', this.#onAbort);
    this.#options.closing.removeEventListener('abort', this.#onClosing);
    this.#stopWatchingOwn();
    how();
  }
}

/** The time until a connection to a closed port is refused. */
const REFUSAL_MS = 0.5;
