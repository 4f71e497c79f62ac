/**
 * A request over a stream and its answer, from both ends:
 *
 * ```text
 *   OutgoingRequests                           IncomingRequests
 *   ask(request)      ──── request, id ────>   answers it
 *   resolves          <─── response, id ───
 *   the caller left   ──── error, id ──────>   aborts what it does
 * ```
 */
import {
  decodePeerRequest,
  decodePeerResponse,
  encodePeerRequest,
  encodePeerResponse,
} from '../../codec/envelope-bytes.ts';
import type { Frame } from '../../codec/peer-frame.ts';
import { frameBytes } from '../../codec/peer-frame.ts';
import { toRemoteFailure } from '../../codec/remote-error.ts';
import type { NodeId } from '../../core/ids.ts';
import { BusyError, IndeterminateError, PayloadTooLargeError, ProtocolError } from '../../errors.ts';
import type { InboundHandler, PeerRequest, PeerResponse } from '../../ports/network.ts';
import { isRead } from '../../ports/network.ts';
import type { FrameWriter } from './frame-writer.ts';
import type { PeerStreams } from './peer-streams.ts';

/** The id of frames that belong to no request. */
export const NO_REQUEST = 0;

/** Answers above this size wait for the socket. */
export const LARGE_ANSWER_BYTES: number = 64 * 1024;

/** Requests that may have any size. */
const LARGE: ReadonlySet<PeerRequest['type']> = new Set(['propose', 'place', 'snapshot', 'call']);

export interface OutgoingLimits {
  readonly maxPendingRequests: number;
  /** The largest frame that both ends take. */
  readonly maxSendBytes: number;
}

interface Asked {
  readonly resolve: (response: PeerResponse) => void;
  readonly reject: (reason: unknown) => void;
  readonly signal: AbortSignal;
  readonly onAbort: () => void;
  /** From then on it may have reached the peer. */
  isWritten: boolean;
}

export class OutgoingRequests {
  readonly #writer: FrameWriter;
  readonly #addr: string;
  readonly #limits: OutgoingLimits;
  readonly #asked = new Map<number, Asked>();
  #lastId = NO_REQUEST;

  constructor(writer: FrameWriter, addr: string, limits: OutgoingLimits) {
    this.#writer = writer;
    this.#addr = addr;
    this.#limits = limits;
  }

  /** See `PeerConnection.request` for the errors. Thousands wait at a time: each keeps little. */
  ask(request: PeerRequest, signal: AbortSignal): Promise<PeerResponse> {
    return new Promise((resolve, reject) => {
      signal.throwIfAborted();
      const id = this.#freeId();
      // Heartbeats must not wait behind the proposals of many clients, nor behind a snapshot.
      const lane = LARGE.has(request.type) ? 'large' : 'small';
      const onAbort = (): void => {
        // In the lane of the request, so that it can't arrive before it.
        this.#writer.write(lane, { type: 'error', id, body: [] });
        this.#take(id)?.reject(signal.reason);
      };
      this.#write(id, request, lane, { resolve, reject, signal, onAbort, isWritten: false });
      signal.addEventListener('abort', onAbort, { once: true });
    });
  }

  /** An answer to a request that was given up is nobody's. */
  onResponse({ id, body }: Frame): void {
    if (this.#asked.has(id)) {
      const response = decodePeerResponse(body);
      this.#take(id)?.resolve(response);
    }
  }

  /** The stream is lost. What never left this process certainly did not reach the peer. */
  failAll(error: Error): void {
    for (const id of [...this.#asked.keys()]) {
      const asked = this.#take(id);
      asked?.reject(
        asked.isWritten ? new IndeterminateError(`the connection was lost: ${error.message}`, { cause: error }) : error,
      );
    }
  }

  /** Nobody waits for it any more. */
  #take(id: number): Asked | undefined {
    const asked = this.#asked.get(id);
    this.#asked.delete(id);
    asked?.signal.removeEventListener('abort', asked.onAbort);
    return asked;
  }

  #write(id: number, request: PeerRequest, lane: 'large' | 'small', asked: Asked): void {
    const { maxPendingRequests, maxSendBytes } = this.#limits;
    if (this.#asked.size >= maxPendingRequests) {
      const what = `${maxPendingRequests} requests to ${this.#addr} are unanswered`;
      throw new BusyError('maxPendingRequests', `${what}; retry later`);
    }
    const body = encodePeerRequest(request);
    const bytes = frameBytes(body);
    // It would end the stream, and with it all that is under way there.
    if (bytes > maxSendBytes) {
      throw new PayloadTooLargeError(bytes, maxSendBytes, `what ${this.#addr} takes`);
    }
    const onWritten = (): void => {
      asked.isWritten = true;
    };
    if (!this.#writer.write(lane, { type: 'request', id, body }, onWritten)) {
      throw new BusyError('maxQueueBytes', `too much is waiting for ${this.#addr}; retry later`);
    }
    this.#asked.set(id, asked);
  }

  #freeId(): number {
    do {
      this.#lastId = this.#lastId === 0xffff_ffff ? 1 : this.#lastId + 1;
    } while (this.#asked.has(this.#lastId));
    return this.#lastId;
  }
}

export interface IncomingRequestsOptions {
  readonly streams: Pick<PeerStreams, 'unansweredRequests' | 'limitRequests'>;
  readonly from: NodeId;
  /** The largest frame that the peer takes. */
  readonly maxSendBytes: number;
  readonly inbound: InboundHandler;
  /** For answers, besides those that the peer has not read yet. */
  readonly roomBytes: () => number;
  readonly respond: (id: number, body: readonly Uint8Array[]) => void;
}

export class IncomingRequests {
  readonly #options: IncomingRequestsOptions;
  readonly #answering = new Map<number, AbortController>();

  constructor(options: IncomingRequestsOptions) {
    this.#options = options;
  }

  /** @throws ProtocolError for what can't be understood, and then the stream can't go on */
  async onRequest({ id, body }: Frame): Promise<void> {
    const request = decodePeerRequest(body);
    if (this.#answering.has(id) || id === NO_REQUEST) {
      throw new ProtocolError(`the request id ${id} is in use`);
    }
    const abort = new AbortController();
    this.#answering.set(id, abort);
    const response = await this.#answer(request, abort.signal);
    if (this.#answering.delete(id)) {
      this.#respond(id, request, response);
    }
  }

  /** The caller does not wait any more. It may have been answered meanwhile. */
  onAbandoned({ id }: Frame): void {
    const abort = this.#answering.get(id);
    this.#answering.delete(id);
    abort?.abort();
  }

  /** The stream has ended. */
  abortAll(): void {
    for (const abort of this.#answering.values()) {
      abort.abort();
    }
    this.#answering.clear();
  }

  async #answer(request: PeerRequest, signal: AbortSignal): Promise<PeerResponse> {
    const { inbound, from, streams } = this.#options;
    streams.unansweredRequests += 1;
    try {
      streams.limitRequests(from, this.#answering.size);
      return await inbound.request(from, request, { signal });
    } catch (error) {
      return { type: 'failed', error: toRemoteFailure(error) };
    } finally {
      streams.unansweredRequests -= 1;
    }
  }

  #respond(id: number, request: PeerRequest, response: PeerResponse): void {
    const { maxSendBytes, roomBytes, respond } = this.#options;
    const body = encodePeerResponse(response);
    const bytes = frameBytes(body);
    if (bytes <= maxSendBytes && (bytes <= LARGE_ANSWER_BYTES || bytes <= roomBytes())) {
      respond(id, body);
      return;
    }
    const error =
      bytes > maxSendBytes
        ? new PayloadTooLargeError(bytes, maxSendBytes, 'the maxFrameBytes of whoever asked', true)
        : new BusyError('maxQueueBytes', `no room for an answer of ${bytes} bytes: ask for fewer large ones at a time`);
    respond(id, encodePeerResponse(notSent(request, response, error)));
  }
}

/** That an answer can't travel must not look as if the request had changed nothing. */
function notSent(request: PeerRequest, response: PeerResponse, error: Error): PeerResponse {
  if (isRead(request)) {
    return { type: 'failed', error: toRemoteFailure(error) };
  }
  const done = 'logId' in response ? { logId: response.logId, isApplied: true } : {};
  return { type: 'failed', error: toRemoteFailure(new IndeterminateError(error.message, done)) };
}
