/** A call of gRPC: messages in both directions, and how it ended. */
import type { IncomingHttpHeaders } from 'node:http2';
import type { MethodDescription } from '../wire/schema.ts';
import type { ServerStream, StreamListener } from './http2-stream.ts';
import { StatusError, statusOf } from './status.ts';
import { status } from './status-codes.ts';

/** Before each message: whether it is compressed, and how long it is. */
const PREFIX_BYTES = 5;
/** So much more than a request may have gets through etcd's gRPC, and is refused in other words. */
const OVERHEAD_BYTES = 512 * 1024;

/** Characters of a reason: headers have a limit. */
const DETAILS_MAX = 1000;

const RESPONSE = { ':status': 200, 'content-type': 'application/grpc' };

/** Whoever deals with a call. */
export interface CallListener {
  /** Decoded, as the method has it. */
  onMessage(message: object): void;
  /** The client sends nothing more. */
  onEnd(): void;
  /** The client gave up, or is gone. */
  onGone(): void;
}

/** As the methods of services see it. */
export interface Call {
  readonly headers: IncomingHttpHeaders;
  /** Has it ended? Then nothing is sent any more. */
  readonly isOver: boolean;
  send(message: object): void;
  /** Resolves when the client has taken what was sent, or the call is over. */
  whenRoom(): Promise<void>;
  end(): void;
  fail(error: unknown): void;
}

export class GrpcCall implements Call {
  readonly headers: IncomingHttpHeaders;
  readonly #stream: ServerStream;
  readonly #method: MethodDescription;
  #hasBegun = false;

  constructor(stream: ServerStream, headers: IncomingHttpHeaders, method: MethodDescription) {
    this.#stream = stream;
    this.headers = headers;
    this.#method = method;
  }

  get isOver(): boolean {
    return this.#stream.isOver;
  }

  send(message: object): void {
    if (!this.#hasBegun) {
      this.#hasBegun = true;
      this.#stream.sendHeaders(RESPONSE);
    }
    const encoded = this.#method.response.encode(message);
    const bytes = Buffer.allocUnsafe(PREFIX_BYTES + encoded.byteLength);
    bytes[0] = 0;
    bytes.writeUInt32BE(encoded.byteLength, 1);
    bytes.set(encoded, PREFIX_BYTES);
    this.#stream.sendData(bytes);
  }

  async whenRoom(): Promise<void> {
    await this.#stream.whenRoom();
  }

  end(): void {
    this.#stream.end({ 'grpc-status': '0' });
  }

  fail(error: unknown): void {
    endCall(this.#stream, error, this.#hasBegun);
  }
}

/** Ends a call with the status that belongs to an error. */
export function endCall(stream: ServerStream, error: unknown, hasBegun = false): void {
  const { code, details } = statusOf(error);
  const trailers = { 'grpc-status': `${code}`, 'grpc-message': percentEncoded(details.slice(0, DETAILS_MAX)) };
  stream.end(hasBegun ? trailers : { ...RESPONSE, ...trailers });
}

/** Puts the messages of a client together. */
export class MessageReader implements StreamListener {
  readonly #call: GrpcCall;
  readonly #method: MethodDescription;
  readonly #listener: CallListener;
  readonly #bytesMax: number;
  #parts: Buffer[] = [];
  #bytes = 0;
  #needed = PREFIX_BYTES;

  constructor(call: GrpcCall, method: MethodDescription, listener: CallListener, bytesMax: number) {
    this.#bytesMax = bytesMax;
    this.#call = call;
    this.#method = method;
    this.#listener = listener;
  }

  onData(chunk: Buffer): void {
    if (this.#call.isOver) {
      return;
    }
    this.#parts.push(chunk);
    this.#bytes += chunk.byteLength;
    try {
      while (this.#bytes >= this.#needed && !this.#call.isOver) {
        this.#readNext();
      }
    } catch (error) {
      this.#refuse(error);
    }
  }

  onEnd(): void {
    if (this.#bytes > 0 && !this.#call.isOver) {
      this.#refuse(new StatusError(status.INTERNAL, 'the last message is not complete'));
    }
    this.#listener.onEnd();
  }

  onGone(): void {
    this.#listener.onGone();
  }

  #refuse(error: unknown): void {
    this.#call.fail(error);
    this.#listener.onGone();
  }

  #readNext(): void {
    const bytes = this.#parts.length === 1 ? (this.#parts[0] ?? EMPTY) : Buffer.concat(this.#parts, this.#bytes);
    const end = PREFIX_BYTES + bytes.readUInt32BE(1);
    if (bytes[0] !== 0) {
      throw new StatusError(status.UNIMPLEMENTED, 'messages are taken without compression only');
    }
    if (end - PREFIX_BYTES > this.#bytesMax) {
      throw tooLarge(end - PREFIX_BYTES, this.#bytesMax + OVERHEAD_BYTES);
    }
    const isWhole = bytes.byteLength >= end;
    const rest = isWhole ? bytes.subarray(end) : bytes;
    this.#parts = rest.byteLength === 0 ? [] : [rest];
    this.#bytes = rest.byteLength;
    this.#needed = isWhole ? PREFIX_BYTES : end;
    if (isWhole) {
      const encoded = bytes.subarray(PREFIX_BYTES, end);
      // What belongs to a long call may be kept for long: it must not keep the buffer that others share.
      const { request, isRequestStream } = this.#method;
      this.#listener.onMessage(request.decode(isRequestStream ? Buffer.from(encoded) : encoded));
    }
  }
}

function tooLarge(bytes: number, messageBytesMax: number): StatusError {
  return bytes > messageBytesMax
    ? new StatusError(
        status.RESOURCE_EXHAUSTED,
        `grpc: received message larger than max (${bytes} vs. ${messageBytesMax})`,
      )
    : new StatusError(status.INVALID_ARGUMENT, 'etcdserver: request is too large');
}

const EMPTY = Buffer.alloc(0);

/** What is not printable ASCII, byte by byte. */
function percentEncoded(text: string): string {
  return Buffer.from(text)
    .toString('latin1')
    .replaceAll(/[^ -$&-~]/g, (byte) => `%${byte.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0')}`);
}
