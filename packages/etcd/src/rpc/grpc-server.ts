/** Routes gRPC calls to their handlers and tracks the calls that shutdown waits for. */
import type { IncomingHttpHeaders } from 'node:http2';
import { every } from '../system/timers.ts';
import { type MethodDescription, methodsOf } from '../wire/schema.ts';
import { type Call, type CallListener, endCall, GrpcCall, MessageReader } from './grpc-call.ts';
import type { ServerStream, StreamListener } from './http2-stream.ts';
import { StatusError, status } from './status.ts';

/** Starts handling a call. */
export type Handler = (call: Call) => CallListener;

/** Handlers by method name. */
export type Service = Readonly<Record<string, Handler>>;

const NO_LISTENER: StreamListener = {
  onData: () => undefined,
  onEnd: () => undefined,
  onCancel: () => undefined,
};

export interface Method {
  readonly description: MethodDescription;
  readonly handler: Handler;
  readonly requestBytesMax: number;
}

export class GrpcServer {
  readonly shortCalls: ShortCalls = new ShortCalls();
  readonly #methods = new Map<string, Method>();
  readonly #requestBytesMax: number;

  constructor(requestBytesMax: number) {
    this.#requestBytesMax = requestBytesMax;
  }

  /** Registers a service, such as `etcdserverpb.KV`. @throws TypeError for a method that is not in the schema */
  add(name: string, service: Service): void {
    const descriptions = methodsOf(name);
    for (const [method, handler] of Object.entries(service)) {
      const description = descriptions.get(method);
      if (description === undefined) {
        throw new TypeError(`unknown method ${name}.${method}`);
      }
      this.#methods.set(description.path, { description, handler, requestBytesMax: this.#requestBytesMax });
    }
  }

  /** Looks up a method by its path, such as `/etcdserverpb.KV/Range`. */
  find(path: string): Method | undefined {
    return this.#methods.get(path);
  }

  /** Handles a new HTTP/2 stream. */
  accept(stream: ServerStream, headers: IncomingHttpHeaders): StreamListener {
    if (headers['content-type']?.startsWith('application/grpc') !== true) {
      stream.end({ ':status': 415 });
      return NO_LISTENER;
    }
    const path = headers[':path'] ?? '';
    const method = this.find(path);
    if (method === undefined) {
      const hint = path.startsWith('/etcdserverpb.Auth/')
        ? '; authenticate with a client certificate instead of a user'
        : '';
      endCall(stream, new StatusError(status.UNIMPLEMENTED, `method ${path} is not implemented${hint}`));
      return NO_LISTENER;
    }
    this.shortCalls.add(method.description, stream);
    const call = new GrpcCall(stream, headers, method.description);
    return new MessageReader(call, method.description, method.handler(call), this.#requestBytesMax);
  }
}

const BLOCKING_METHODS = new Set(['/v3lockpb.Lock/Lock', '/v3electionpb.Election/Campaign']);

/**
 * Counts the calls that shutdown waits for. Streams and lock waits are excluded, because they can last indefinitely.
 */
export class ShortCalls {
  #count = 0;
  readonly #waiting = new Set<() => void>();

  /** Counts a short call until its response has been sent. */
  add(
    { path, isResponseStream }: MethodDescription,
    response: { on(event: 'close', listener: () => void): unknown },
  ): void {
    if (!isResponseStream && !BLOCKING_METHODS.has(path)) {
      this.#count += 1;
      response.on('close', this.#onClose);
    }
  }

  /** Resolves when no short call is in flight, or after the timeout. */
  async whenIdle(timeoutMs: number): Promise<void> {
    if (this.#count > 0) {
      const { promise, resolve } = Promise.withResolvers<void>();
      this.#waiting.add(resolve);
      await promise.finally(every(timeoutMs, resolve));
    }
  }

  readonly #onClose = (): void => {
    this.#count -= 1;
    if (this.#count === 0) {
      for (const resolve of this.#waiting) {
        resolve();
      }
    }
  };
}
