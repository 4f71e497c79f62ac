/** The answering end of a stream that a peer opened. `client-stream.ts` draws the frames that travel on it. */
import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import { BusyError, ConsensusError, PayloadTooLargeError, ProtocolError } from '../../base/errors.ts';
import { decodeMessage, encodeMessage } from '../../codec/message-bytes.ts';
import {
  decodeEnvelope,
  decodePeerRequest,
  encodeLocalIdentity,
  encodePeerResponse,
  encodeRemoteFailure,
} from '../../codec/peer-bytes.ts';
import { type Frame, type FrameType, frameBytes } from '../../codec/peer-frame.ts';
import { toRemoteFailure } from '../../codec/remote-error.ts';
import type { NodeId } from '../../core/ids.ts';
import type { Message } from '../../core/message.ts';
import type { Envelope, InboundHandler, PeerRequest, PeerResponse } from '../../ports/network.ts';
import { isRevoked } from './bearer-token.ts';
import { FrameIntake } from './frame-receiver.ts';
import { FrameWriter } from './frame-writer.ts';
import { LOOK_INTERVAL_MS, type PeerStream, type PeerStreams } from './peer-streams.ts';
import { maxFrameBytesOf, NO_REQUEST } from './wire.ts';

/** How long the reason of a refusal may take to reach the peer. */
const LINGER_MS = 1000;

/** While a frame is arriving, its sender hears of that so often: what it asks meanwhile waits behind the frame. */
const ARRIVING_INTERVAL_MS = 100;

/** A second in which so much of a frame arrives does not count against its time limit: the line is thin, not stuck. */
const PROGRESS_BYTES = 4096;

/** Answers above this size wait for the socket, and need room. */
const LARGE_ANSWER_BYTES = 64 * 1024;

/** Ids go round: one that is further back than this is new again. */
const PAST_IDS = 65_536;

export interface ServerStreamOptions {
  readonly streams: PeerStreams;
  readonly inbound: InboundHandler;
  readonly from: NodeId;
  /** The upgrade that opened the stream. */
  readonly request: IncomingMessage;
  readonly socket: Duplex;
}

export class ServerStream implements PeerStream {
  readonly from: NodeId;
  readonly #options: ServerStreamOptions;
  /** The largest frame that the peer takes. */
  readonly #maxSendBytes: number;
  readonly #intake: FrameIntake;
  readonly #writer: FrameWriter;
  /** The requests that the peer still waits for, by id. */
  readonly #answering = new Map<number, AbortController>();
  readonly #reply = (message: Message): void => this.#write('message-reply', encodeMessage(message));
  /** Requests of one lane come in order, so a write that the line repeats is known by its id. */
  #lastLargeId = NO_REQUEST;
  #isOpen = true;
  /** For how long no frame was taken although the peer has something to finish. */
  #stuckMs = 0;
  #hasTakenFrame = false;
  #bytesSinceLook = 0;
  /** Since when the peer waits to hear that its frame is arriving; `null` between frames. */
  #arrivingSinceMs: number | null = null;

  constructor(options: ServerStreamOptions) {
    const { request, socket, streams } = options;
    this.from = options.from;
    this.#options = options;
    this.#maxSendBytes = maxFrameBytesOf(request.headers);
    this.#writer = new FrameWriter(socket, streams.config);
    this.#intake = new FrameIntake(socket, {
      ...streams.config,
      shareBytes: () => streams.shareBytes,
      isAnswering: true,
      onFrame: (frame) => this.#onFrame(frame),
      onError: (error) => this.refuse(error),
    });
    socket.on('data', (chunk: Uint8Array) => {
      this.#bytesSinceLook += chunk.byteLength;
      this.#intake.add(chunk);
      this.#tellOfArrival();
      this.#limitKept();
    });
    // What broke the stream matters to nobody here: the peer opens another.
    for (const event of ['error', 'close', 'end']) {
      socket.on(event, () => this.close());
    }
    this.#greet();
  }

  get keptBytes(): number {
    return this.#intake.keptBytes + this.#writer.waitingBytes;
  }

  /** A token that is revoked takes the streams with it that it opened. A peer has to finish what it begins. */
  look(): void {
    const { request, streams } = this.#options;
    const { authToken, frameTimeoutMs } = streams.config;
    if (typeof authToken === 'function' && isRevoked(request.headers.authorization, authToken)) {
      this.refuse(new ConsensusError('UNREACHABLE', 'the token that opened this stream is not accepted any more'));
    }
    const { keptBytes, isHeldUp } = this.#intake;
    const isStuck = !this.#hasTakenFrame && (keptBytes > 0 || isHeldUp);
    const lostMs = this.#bytesSinceLook < PROGRESS_BYTES ? LOOK_INTERVAL_MS : 0;
    this.#hasTakenFrame = false;
    this.#bytesSinceLook = 0;
    this.#stuckMs = isStuck ? this.#stuckMs + lostMs : 0;
    if (this.#stuckMs >= frameTimeoutMs) {
      const what = isHeldUp ? 'answers were not read' : 'a frame was not finished';
      this.refuse(new ConsensusError('UNREACHABLE', `${what} within ${frameTimeoutMs} ms (frameTimeoutMs)`));
    }
  }

  /** The peer does what it must not, or takes too much: it is told why, and the stream ends. */
  refuse(error: unknown): void {
    if (!this.#isOpen) {
      return;
    }
    const { streams, request, socket } = this.#options;
    streams.report.onRefused(error, request);
    const body = [encodeRemoteFailure(toRemoteFailure(error))];
    this.#writer.write('small', { type: 'error', id: NO_REQUEST, body });
    this.#writer.flush();
    // A peer that reads nothing is not waited for.
    const timer = streams.config.timers.setTimer(LINGER_MS, () => socket.destroy());
    socket.once('close', () => timer.cancel());
    this.#release();
    socket.end(() => socket.destroy());
  }

  /** Ends at once, since a server that is being closed waits for its sockets. */
  close(): void {
    this.#writer.flush();
    this.#release();
    this.#options.socket.destroy();
  }

  #onFrame({ type, id, body }: Frame): void {
    const { streams, inbound, from } = this.#options;
    this.#hasTakenFrame = true;
    if (type === 'message') {
      const message = decodeMessage(body);
      streams.report.messages += 1;
      inbound.receive(from, message, this.#reply);
    } else if (type === 'request') {
      streams.report.requests += 1;
      this.#answer(id, decodePeerRequest(body)).catch((error: unknown) => this.refuse(error));
    } else if (type === 'error') {
      this.#abandon(id);
    } else if (type === 'hello') {
      this.#onHello(decodeEnvelope(body));
    } else {
      throw new ProtocolError(`a ${type} frame asks nothing`);
    }
  }

  /** The peer wants a sign of life, or says anew who it is. */
  #onHello(envelope: Envelope): void {
    if (envelope.from !== this.from) {
      throw new ProtocolError(`the stream of node ${this.from} says hello as node ${envelope.from}`);
    }
    this.#options.inbound.admit(envelope);
    this.#greet();
  }

  #tellOfArrival(): void {
    if (this.#intake.keptBytes === 0) {
      this.#arrivingSinceMs = null;
      return;
    }
    const nowMs = this.#options.streams.config.clock.nowMs();
    this.#arrivingSinceMs ??= nowMs;
    if (nowMs - this.#arrivingSinceMs >= ARRIVING_INTERVAL_MS) {
      this.#arrivingSinceMs = nowMs;
      this.#greet();
    }
  }

  /** Says who answers. */
  #greet(): void {
    this.#write('hello-ack', [encodeLocalIdentity(this.#options.inbound.identity())]);
  }

  /** What the node throws is the answer. Rejects for any other failure, which ends the stream. */
  async #answer(id: number, request: PeerRequest): Promise<void> {
    const isLarge = !request.isUrgent;
    const isPast = isLarge && (this.#lastLargeId - id) >>> 0 < PAST_IDS;
    if (this.#answering.has(id) || id === NO_REQUEST || isPast) {
      this.refuse(new ProtocolError(`the request id ${id} is in use, or out of order`));
      return;
    }
    this.#lastLargeId = isLarge ? id : this.#lastLargeId;
    const { inbound, from, streams } = this.#options;
    const abort = new AbortController();
    this.#answering.set(id, abort);
    streams.unansweredRequests += 1;
    let response: PeerResponse;
    try {
      streams.limitRequests(from, this.#answering.size);
      response = { type: 'ok', body: await inbound.request(from, request, { signal: abort.signal }) };
    } catch (error) {
      response = { type: 'failed', error: toRemoteFailure(error) };
    } finally {
      streams.unansweredRequests -= 1;
    }
    if (this.#answering.delete(id)) {
      this.#write('response', this.#encode(request, response), id);
    }
  }

  /** Encodes the answer, or why it can't travel. That must not look as if the request had changed nothing. */
  #encode(request: PeerRequest, response: PeerResponse): readonly Uint8Array[] {
    const body = encodePeerResponse(response);
    const bytes = frameBytes(body);
    const isTooLarge = bytes > this.#maxSendBytes;
    if (!isTooLarge && (bytes <= LARGE_ANSWER_BYTES || bytes <= this.#options.streams.roomBytes(this))) {
      return body;
    }
    const refusal = isTooLarge
      ? new PayloadTooLargeError(bytes, this.#maxSendBytes, 'the maxFrameBytes of whoever asked', true)
      : new BusyError('maxQueueBytes', `no room for an answer of ${bytes} bytes: ask for fewer large ones at a time`);
    const { inbound } = this.#options;
    const error = response.type === 'ok' ? inbound.undeliverable(request, response.body, refusal) : refusal;
    return encodePeerResponse({ type: 'failed', error: toRemoteFailure(error) });
  }

  /** The caller does not wait any more. It may have been answered meanwhile. */
  #abandon(id: number): void {
    const abort = this.#answering.get(id);
    this.#answering.delete(id);
    abort?.abort();
  }

  /** An answer that the writer does not take is lost: a peer that reads nothing is not waited for. */
  #write(type: FrameType, body: readonly Uint8Array[], id: number = NO_REQUEST): void {
    this.#writer.write(frameBytes(body) > LARGE_ANSWER_BYTES ? 'large' : 'small', { type, id, body });
    this.#limitKept();
  }

  #limitKept(): void {
    if (this.#isOpen && this.keptBytes > LARGE_ANSWER_BYTES) {
      this.#options.streams.limitKept();
    }
  }

  #release(): void {
    if (!this.#isOpen) {
      return;
    }
    this.#isOpen = false;
    this.#intake.close();
    this.#writer.close();
    for (const id of this.#answering.keys()) {
      this.#abandon(id);
    }
    this.#options.streams.delete(this);
  }
}
