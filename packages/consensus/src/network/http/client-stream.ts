/**
 * The calling end of the stream between two nodes. These frames travel on it:
 *
 * ```text
 *   ClientStream                              ServerStream
 *   send(message)     ──── message ───────>   the node takes it
 *   onMessage         <─── message-reply ──   if the node has an answer
 *   request(...)      ──── request, id ───>   the node answers it
 *   resolves          <─── response, id ───
 *   the caller left   ──── error, id ─────>   aborts what the node does for it
 *   a long silence    ──── hello ─────────>
 *                     <─── hello-ack ──────   a sign of life; also while a frame is slow to arrive
 *   the stream ends   <─── error ──────────   says why it refuses the stream
 * ```
 */

import { BusyError, IndeterminateError, PayloadTooLargeError, ProtocolError } from '../../base/errors.ts';
import { decodeMessage, encodeMessage } from '../../codec/message-bytes.ts';
import { decodePeerResponse, decodeRemoteFailure, encodeEnvelope, encodePeerRequest } from '../../codec/peer-bytes.ts';
import { type Frame, frameBytes } from '../../codec/peer-frame.ts';
import { fromRemoteFailure } from '../../codec/remote-error.ts';
import type { Message } from '../../core/message.ts';
import { envelopeTo, type PeerRequest, type PeerResponse } from '../../ports/network.ts';
import { FrameIntake, TURN_BYTES } from './frame-receiver.ts';
import { FrameWriter, laneOf } from './frame-writer.ts';
import { Silence } from './idle-timeout.ts';
import type { LineParts, OpenedStream } from './open-stream.ts';
import { toUnreachable } from './reach-error.ts';
import { NO_REQUEST } from './wire.ts';

/** A request without an answer. Thousands wait at a time, so each keeps little. */
interface Asked {
  readonly resolve: (response: PeerResponse) => void;
  readonly reject: (reason: unknown) => void;
  readonly signal: AbortSignal;
  readonly onAbort: () => void;
  /** Once it is written, it may have reached the peer. */
  isWritten: boolean;
}

export class ClientStream {
  /** Whether the peer has answered anything, which shows that the stream worked. */
  hasAnswered = false;
  readonly #line: LineParts;
  readonly #opened: OpenedStream;
  readonly #intake: FrameIntake;
  readonly #writer: FrameWriter;
  readonly #silence: Silence;
  readonly #asked = new Map<number, Asked>();
  #lastId = NO_REQUEST;
  /** It is `null` once the stream is closed. */
  #onLost: ((error: Error) => void) | null;

  /** `onLost` is called at most once, when the stream breaks: what was under way may be lost. */
  constructor(line: LineParts, opened: OpenedStream, onLost: (error: Error) => void) {
    const { config } = line;
    const { socket } = opened;
    this.#line = line;
    this.#opened = opened;
    this.#onLost = onLost;
    this.#writer = new FrameWriter(socket, config);
    this.#silence = new Silence({
      ...config,
      onProbe: () => this.#sendHello(),
      onSilent: () => this.#lose(`no answer for ${config.rpcTimeoutMs} ms (rpcTimeoutMs)`),
    });
    this.#intake = new FrameIntake(socket, {
      ...config,
      shareBytes: () => TURN_BYTES,
      isAnswering: false,
      onFrame: (frame) => this.#onFrame(frame),
      onError: (error) => this.#lose(error),
    });
    socket.on('data', (chunk: Uint8Array) => {
      this.#silence.onReceived();
      this.#intake.add(chunk);
    });
    socket.on('error', (error) => this.#lose(error));
    socket.on('close', () => this.#lose('the peer closed the connection'));
  }

  /** Returns `false` when there is no room. */
  send(message: Message): boolean {
    const { maxSendBytes } = this.#opened;
    const body = encodeMessage(message);
    const bytes = frameBytes(body);
    if (bytes > maxSendBytes) {
      const what = `${message.type} of ${bytes} bytes is larger than ${this.#line.peer.addr} or this node allows`;
      const cure = 'raise maxFrameBytes of both, or lower maxPayloadBytes';
      this.#line.events.onUnreachable(new ProtocolError(`${what} (${maxSendBytes}): ${cure}`));
      return true;
    }
    this.#silence.onSent();
    return this.#writer.write(laneOf(message), { type: 'message', id: NO_REQUEST, body });
  }

  /** The stream must be open and the signal not aborted. See `PeerConnection.request` for the errors. */
  request(request: PeerRequest, signal: AbortSignal): Promise<PeerResponse> {
    this.#silence.onSent();
    return new Promise((resolve, reject) => {
      const id = this.#freeId();
      const lane = request.isUrgent ? 'small' : 'large';
      const onAbort = (): void => {
        // It takes the lane of the request, so that it can't arrive before it.
        this.#writer.write(lane, { type: 'error', id, body: [] });
        this.#take(id)?.reject(signal.reason);
      };
      const asked = { resolve, reject, signal, onAbort, isWritten: false };
      const onWritten = (): void => {
        asked.isWritten = true;
      };
      if (!this.#writer.write(lane, { type: 'request', id, body: this.#encode(request) }, onWritten)) {
        throw new BusyError('maxQueueBytes', `too much is waiting for ${this.#line.peer.addr}; retry later`);
      }
      this.#asked.set(id, asked);
      signal.addEventListener('abort', onAbort);
    });
  }

  /** Ends everything at once. A request that never left this process certainly did not reach the peer. */
  close(error: Error): void {
    this.#onLost = null;
    this.#silence.stop();
    this.#intake.close();
    this.#writer.close();
    this.#opened.socket.destroy();
    for (const [id, { isWritten }] of this.#asked) {
      this.#take(id)?.reject(
        isWritten ? new IndeterminateError(`the connection was lost: ${error.message}`, { cause: error }) : error,
      );
    }
  }

  /** Throws when the request must not be sent: the peer would end the stream, and all that is under way on it. */
  #encode(request: PeerRequest): readonly Uint8Array[] {
    const { config, peer } = this.#line;
    const { maxSendBytes } = this.#opened;
    if (this.#asked.size >= config.maxPendingRequests) {
      const what = `${config.maxPendingRequests} requests to ${peer.addr} are unanswered`;
      throw new BusyError('maxPendingRequests', `${what}; retry later`);
    }
    const body = encodePeerRequest(request);
    const bytes = frameBytes(body);
    if (bytes > maxSendBytes) {
      throw new PayloadTooLargeError(bytes, maxSendBytes, `what ${peer.addr} takes`);
    }
    return body;
  }

  #freeId(): number {
    do {
      this.#lastId = this.#lastId === 0xffff_ffff ? 1 : this.#lastId + 1;
    } while (this.#asked.has(this.#lastId));
    return this.#lastId;
  }

  /** Nobody waits for it any more. */
  #take(id: number): Asked | undefined {
    const asked = this.#asked.get(id);
    this.#asked.delete(id);
    asked?.signal.removeEventListener('abort', asked.onAbort);
    return asked;
  }

  #onFrame({ type, id, body }: Frame): void {
    const { peer, events } = this.#line;
    if (type === 'message-reply') {
      const message = decodeMessage(body);
      this.hasAnswered = true;
      events.onMessage(message);
    } else if (type === 'response') {
      this.hasAnswered = true;
      // An answer to a request that was given up is not even read.
      this.#asked.get(id)?.resolve(decodePeerResponse(body));
      this.#take(id);
    } else if (type === 'error') {
      const context = { peerAddr: peer.addr, mayHaveAppended: false };
      throw fromRemoteFailure(decodeRemoteFailure(body), context);
    } else if (type !== 'hello-ack') {
      throw new ProtocolError(`a ${type} frame is no answer`);
    }
  }

  #sendHello(): void {
    const { peer, identity } = this.#line;
    const body = [encodeEnvelope(envelopeTo(peer, identity()))];
    this.#writer.write('small', { type: 'hello', id: NO_REQUEST, body });
  }

  #lose(reason: unknown): void {
    const onLost = this.#onLost;
    if (onLost !== null) {
      const error = toUnreachable(this.#line.peer.addr, reason);
      this.close(error);
      onLost(error);
    }
  }
}
