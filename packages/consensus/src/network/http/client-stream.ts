/** The calling end of the stream between two nodes: messages and requests go out, their answers come in. */
import type { Duplex } from 'node:stream';
import { decodeRemoteFailure, encodeEnvelope, protocolOf } from '../../codec/envelope-bytes.ts';
import { decodeMessage, encodeMessage } from '../../codec/message-bytes.ts';
import type { Frame } from '../../codec/peer-frame.ts';
import { FRAME_HEADER_BYTES, frameBytes } from '../../codec/peer-frame.ts';
import { fromRemoteFailure } from '../../codec/remote-error.ts';
import type { Message } from '../../core/message.ts';
import { PeerRefusedError, ProtocolError, UnreachableError } from '../../errors.ts';
import type { PeerRequest, PeerResponse } from '../../ports/network.ts';
import { envelopeTo } from '../../ports/network.ts';
import { FrameIntake, TURN_BYTES } from './frame-intake.ts';
import { FrameWriter, laneOf } from './frame-writer.ts';
import type { LineParts, OpenedStream } from './open-stream.ts';
import { toUnreachable } from './reach-error.ts';
import { NO_REQUEST, OutgoingRequests } from './requests.ts';
import { Silence } from './silence.ts';

export interface ClientStreamOptions extends LineParts {
  /** The peer answered something: the stream works. */
  readonly onAnswer: () => void;
  /** The stream is closed; what was under way may be lost. Called at most once. */
  readonly onLost: (error: Error) => void;
}

export class ClientStream {
  readonly #options: ClientStreamOptions;
  readonly #socket: Duplex;
  readonly #protocolMax: number;
  readonly #maxSendBytes: number;
  readonly #intake: FrameIntake;
  readonly #writer: FrameWriter;
  readonly #silence: Silence;
  readonly #requests: OutgoingRequests;
  #isOpen = true;

  constructor(options: ClientStreamOptions, { socket, protocolMax, maxFrameBytes }: OpenedStream) {
    const { config, peer } = options;
    this.#options = options;
    this.#socket = socket;
    this.#protocolMax = protocolMax;
    this.#maxSendBytes = Math.min(config.maxFrameBytes, maxFrameBytes);
    this.#writer = new FrameWriter(socket, config);
    this.#requests = new OutgoingRequests(this.#writer, peer.addr, { ...config, maxSendBytes: this.#maxSendBytes });
    this.#silence = new Silence({
      limitMs: config.rpcTimeoutMs,
      ports: config,
      onProbe: () => this.#sendHello(),
      onSilent: () => this.#lose(this.#unreachable(`no answer for ${config.rpcTimeoutMs} ms (rpcTimeoutMs)`)),
    });
    socket.on('data', () => this.#silence.onReceived());
    this.#intake = new FrameIntake(socket, {
      maxFrameBytes: config.maxFrameBytes,
      timers: config.timers,
      shareBytes: () => TURN_BYTES,
      isAnswering: false,
      onFrame: (frame) => this.#onFrame(frame),
      onError: (error) => this.#lose(error),
    });
    socket.on('error', (error) => this.#lose(error));
    socket.on('close', () => this.#lose(this.#unreachable('the peer closed the connection')));
  }

  /** The largest message that both sides take. */
  get maxMessageBytes(): number {
    return this.#maxSendBytes - FRAME_HEADER_BYTES;
  }

  /** `false` when there is no room. */
  send(message: Message): boolean {
    const body = encodeMessage(message);
    const bytes = frameBytes(body);
    if (bytes > this.#maxSendBytes) {
      const what = `${message.type} of ${bytes} bytes is larger than ${this.#options.peer.addr} or this node allows`;
      const cure = 'raise maxFrameBytes of both, or lower maxPayloadBytes';
      this.#options.events.onUnreachable(new ProtocolError(`${what} (${this.#maxSendBytes}): ${cure}`));
      return true;
    }
    const isSent = this.#writer.write(laneOf(message), { type: 'message', id: NO_REQUEST, body });
    this.#silence.onSent();
    return isSent;
  }

  request(request: PeerRequest, signal: AbortSignal): Promise<PeerResponse> {
    if (!this.#isOpen) {
      return Promise.reject(this.#unreachable('the connection was lost'));
    }
    if (protocolOf(request) > this.#protocolMax) {
      const { nodeId, addr } = this.#options.peer;
      const message = `node ${nodeId} at ${addr} runs an older release without this: update it`;
      return Promise.reject(new PeerRefusedError('version', message));
    }
    const answer = this.#requests.ask(request, signal);
    this.#silence.onSent();
    return answer;
  }

  /** Ends everything at once; requests that wait fail as they would with a lost connection. */
  close(error: Error): void {
    this.#isOpen = false;
    this.#silence.stop();
    this.#intake.close();
    this.#writer.close();
    this.#socket.destroy();
    this.#requests.failAll(error);
  }

  #onFrame(frame: Frame): void {
    const { peer, events, onAnswer } = this.#options;
    switch (frame.type) {
      case 'message-reply': {
        const message = decodeMessage(frame.body);
        onAnswer();
        events.onMessage(message);
        break;
      }
      case 'response':
        onAnswer();
        this.#requests.onResponse(frame);
        break;
      case 'hello-ack':
        // A sign of life.
        break;
      case 'error': {
        const context = { nodeId: peer.nodeId, peerAddr: peer.addr, mayHaveAppended: false };
        this.#lose(fromRemoteFailure(decodeRemoteFailure(frame.body), context));
        break;
      }
      default:
        throw new ProtocolError(`a ${frame.type} frame is no answer`);
    }
  }

  #sendHello(): void {
    const { peer, identity } = this.#options;
    const body = [encodeEnvelope(envelopeTo(peer, identity()))];
    this.#writer.write('small', { type: 'hello', id: NO_REQUEST, body });
  }

  #lose(cause: unknown): void {
    if (this.#isOpen) {
      const error = toUnreachable(this.#options.peer.addr, cause);
      this.close(error);
      this.#options.onLost(error);
    }
  }

  #unreachable(reason: string): UnreachableError {
    return new UnreachableError(this.#options.peer.addr, reason);
  }
}
