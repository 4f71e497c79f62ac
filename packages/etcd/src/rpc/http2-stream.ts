/** A request of HTTP/2 and its answer, as calls of gRPC need them. */
import type { IncomingHttpHeaders, OutgoingHttpHeaders, ServerHttp2Stream } from 'node:http2';
import { whenDrained } from './when-drained.ts';

/** Whoever deals with a request. */
export interface StreamListener {
  /** Of the body. */
  onData(bytes: Buffer): void;
  /** The client has sent all. */
  onEnd(): void;
  /** The client gave up, or is gone. */
  onGone(): void;
}

/** Called with each request as soon as its headers are there. */
export type Accept = (stream: ServerStream, headers: IncomingHttpHeaders) => StreamListener;

export class ServerStream {
  readonly #stream: ServerHttp2Stream;
  #hasEnded = false;
  /** For all who wait: a call may have thousands of watches. */
  #drained: Promise<void> | null = null;

  /** Hands a request to whoever answers it. */
  static serve(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, accept: Accept): void {
    const own = new ServerStream(stream);
    // A client that gives up is told by `close`.
    stream.on('error', () => undefined);
    const listener = accept(own, headers);
    stream.on('data', (bytes: Buffer) => listener.onData(bytes));
    // The body also ends where the client gives up.
    stream.on('end', () => stream.aborted || listener.onEnd());
    stream.on('close', () => {
      if (!own.#hasEnded) {
        own.#hasEnded = true;
        listener.onGone();
      }
    });
  }

  private constructor(stream: ServerHttp2Stream) {
    this.#stream = stream;
  }

  /** Nothing more is sent. */
  get isOver(): boolean {
    return this.#hasEnded || this.#stream.destroyed || this.#stream.closed;
  }

  on(event: 'close', listener: () => void): void {
    this.#stream.on(event, listener);
  }

  sendHeaders(headers: OutgoingHttpHeaders): void {
    if (!this.isOver) {
      this.#stream.respond(headers, { waitForTrailers: true });
    }
  }

  sendData(bytes: Buffer): void {
    if (!this.isOver) {
      this.#stream.write(bytes);
    }
  }

  /** The last headers, behind all data; the only ones where there were none. */
  end(trailers: OutgoingHttpHeaders): void {
    if (this.isOver) {
      return;
    }
    this.#hasEnded = true;
    if (this.#stream.headersSent) {
      this.#stream.once('wantTrailers', () => this.#stream.sendTrailers(trailers));
      this.#stream.end();
    } else {
      this.#stream.respond(trailers, { endStream: true });
    }
  }

  /** Resolves when there is room for more data, or no use for it. */
  async whenRoom(): Promise<void> {
    if (!this.isOver && this.#stream.writableNeedDrain) {
      this.#drained ??= whenDrained(this.#stream).then(() => {
        this.#drained = null;
      });
      await this.#drained;
    }
  }
}
