/** A connection from one node of a `MemHub` to another. */

import { IndeterminateError, PeerRefusedError, UnreachableError } from '../../../base/errors.ts';
import {
  type Envelope,
  envelopeTo,
  type LocalIdentity,
  type Peer,
  type PeerConnection,
  type PeerEvents,
  type PeerRequest,
  type PeerResponse,
} from '../../../base/ports/network.ts';
import { toRemoteFailure } from '../../../codec/rpc/remote-error.ts';
import type { NodeId } from '../../../core/ids.ts';
import type { Message } from '../../../core/message.ts';
import type { MemEndpoint, MemRouter } from './mem-router.ts';
import { linkCutError, noNodeError, PendingCalls } from './mem-router.ts';

export interface MemConnectionOptions {
  readonly router: MemRouter;
  readonly own: MemEndpoint;
  readonly peer: Peer;
  readonly events: PeerEvents;
  readonly onClose: () => void;
}

/** A cached rejection. The peer is not contacted again until it restarts or this node's identity changes. */
interface Rejection {
  readonly target: MemEndpoint;
  readonly own: LocalIdentity;
  readonly error: PeerRefusedError;
}

export class MemConnection implements PeerConnection {
  readonly #router: MemRouter;
  readonly #own: MemEndpoint;
  readonly #peer: Peer;
  readonly #events: PeerEvents;
  readonly #onClose: () => void;
  readonly #calls = new PendingCalls();
  readonly #reply = (message: Message): void => this.#onReply(message);
  /** The endpoint that accepted this connection. A restarted node has a new endpoint. */
  #admittedBy: MemEndpoint | null = null;
  #fromId: NodeId = 0;
  #rejection: Rejection | null = null;
  #reportedRejection: Error | null = null;
  #isClosed = false;

  constructor(options: MemConnectionOptions) {
    this.#router = options.router;
    this.#own = options.own;
    this.#peer = options.peer;
    this.#events = options.events;
    this.#onClose = options.onClose;
  }

  send(message: Message): boolean {
    if (this.#isClosed) {
      return false;
    }
    if (this.#router.isFaultFree) {
      this.#deliver(message);
      return true;
    }
    return this.#sendThroughFaults(message);
  }

  async request(request: PeerRequest, options: { readonly signal: AbortSignal }): Promise<PeerResponse> {
    this.#requireOpen();
    const { signal } = options;
    signal.throwIfAborted();
    let isSent = false;
    const onSent = (): void => {
      isSent = true;
    };
    try {
      return await this.#calls.run(this.#request(request, signal, onSent), signal);
    } catch (error) {
      const isAbortedEarly = signal.aborted && !isSent;
      throw isAbortedEarly
        ? new UnreachableError(this.#peer.addr, 'the request was aborted before it was sent', error)
        : error;
    }
  }

  close(): void {
    if (!this.#isClosed) {
      this.#isClosed = true;
      this.#calls.failAll(new IndeterminateError(`the connection to ${this.#peer.addr} was closed`));
      this.#onClose();
    }
  }

  #requireOpen(): void {
    if (this.#isClosed) {
      throw new UnreachableError(this.#peer.addr, 'the connection is closed');
    }
  }

  #sendThroughFaults(message: Message): boolean {
    const result = this.#router.send({
      from: this.#own.addr,
      to: this.#peer.addr,
      envelope: envelopeTo(this.#peer, this.#own.inbound.identity()),
      message,
      deliver: () => this.#deliver(message),
    });
    if (result === 'unreachable') {
      this.#report(linkCutError(this.#own.addr, this.#peer.addr));
    }
    return result !== 'full';
  }

  #deliver(message: Message): void {
    if (this.#isClosed) {
      return;
    }
    let target: MemEndpoint;
    try {
      target = this.#admitted();
    } catch (error) {
      this.#report(error as Error);
      return;
    }
    target.inbound.receive(this.#fromId, message, this.#reply);
  }

  #onReply(message: Message): void {
    if (this.#isClosed) {
      return;
    }
    if (this.#router.isFaultFree) {
      this.#events.onMessage(message);
      return;
    }
    // A lost reply is not reported, because the sender cannot distinguish it from a slow one.
    this.#router.send({
      from: this.#peer.addr,
      to: this.#own.addr,
      envelope: this.#replyEnvelope(),
      message,
      deliver: () => {
        if (!this.#isClosed) {
          this.#events.onMessage(message);
        }
      },
    });
  }

  async #request(request: PeerRequest, signal: AbortSignal, onSent: () => void): Promise<PeerResponse> {
    if (!this.#router.isFaultFree) {
      onSent();
    }
    await this.#transmit(request.body.byteLength, signal);
    const target = this.#admitted();
    signal.throwIfAborted();
    onSent();
    const handled = target.inbound
      .request(this.#fromId, request, { signal })
      .then((body): PeerResponse => ({ type: 'ok', body }))
      .catch((error: unknown): PeerResponse => ({ type: 'failed', error: toRemoteFailure(error) }));
    const response = await target.serving.run(handled, signal);
    try {
      await this.#transmitBack(signal);
    } catch (error) {
      signal.throwIfAborted();
      throw new IndeterminateError(`the response from ${this.#peer.addr} was lost`, { cause: error });
    }
    return response;
  }

  async #transmit(bytes: number, signal: AbortSignal): Promise<void> {
    await this.#router.transmit({ from: this.#own.addr, to: this.#peer.addr, bytes, signal });
  }

  async #transmitBack(signal: AbortSignal): Promise<void> {
    await this.#router.transmit({ from: this.#peer.addr, to: this.#own.addr, bytes: 0, signal });
  }

  /** Returns the endpoint at the peer's address. Throws if there is none, or it rejects this node. */
  #admitted(): MemEndpoint {
    if (this.#admittedBy?.isOpen === true) {
      return this.#admittedBy;
    }
    const target = this.#router.find(this.#peer.addr);
    if (target === null) {
      throw noNodeError(this.#peer.addr);
    }
    const own = this.#own.inbound.identity();
    const cached = this.#rejection;
    if (cached?.target === target && isSameIdentity(cached.own, own)) {
      throw cached.error;
    }
    try {
      target.inbound.admit(envelopeTo(this.#peer, own));
    } catch (error) {
      if (error instanceof PeerRefusedError) {
        this.#rejection = { target, own, error };
      }
      throw error;
    }
    this.#rejection = null;
    this.#admittedBy = target;
    this.#fromId = own.nodeId;
    return target;
  }

  #report(error: Error): void {
    if (error instanceof PeerRefusedError) {
      if (error === this.#reportedRejection) {
        return;
      }
      this.#reportedRejection = error;
    }
    this.#events.onUnreachable(error);
  }

  #replyEnvelope(): Envelope {
    const own = this.#own.inbound.identity();
    const peer = this.#admittedBy?.inbound.identity() ?? own;
    return envelopeTo({ ...own, addr: this.#own.addr }, peer);
  }
}

function isSameIdentity(a: LocalIdentity, b: LocalIdentity): boolean {
  return a.nodeId === b.nodeId && a.instanceId === b.instanceId && a.clusterId === b.clusterId;
}
