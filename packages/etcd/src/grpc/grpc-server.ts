/** Routes gRPC calls to their handlers and tracks the calls that shutdown waits for. */
import type { IncomingHttpHeaders } from 'node:http2';
import { after, every } from '../system/timers.ts';
import { type MethodDescription, methodsOf } from '../wire/schema.ts';
import { CallMetrics } from './call-metrics.ts';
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
  readonly metrics: CallMetrics;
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
      this.#methods.set(description.path, {
        description,
        handler,
        requestBytesMax: this.#requestBytesMax,
        metrics: new CallMetrics(),
      });
    }
  }

  get methods(): readonly Method[] {
    return [...this.#methods.values()];
  }

  /** Looks up a method by its path, such as `/etcdserverpb.KV/Range`. */
  find(path: string): Method | undefined {
    return this.#methods.get(path);
  }

  /** Handles a new gRPC call. */
  accept(stream: ServerStream, headers: IncomingHttpHeaders): StreamListener {
    const path = headers[':path'] ?? '';
    const method = this.find(path);
    if (method === undefined) {
      endCall(stream, new StatusError(status.UNIMPLEMENTED, `method ${path} is not implemented`));
      return NO_LISTENER;
    }
    const timeout = headers['grpc-timeout'];
    const timeoutMs = timeout === undefined ? Number.POSITIVE_INFINITY : timeoutMsOf(`${timeout}`);
    if (Number.isNaN(timeoutMs)) {
      endCall(stream, new StatusError(status.INTERNAL, `malformed grpc-timeout: ${timeout}`));
      return NO_LISTENER;
    }
    this.shortCalls.add(method.description, stream);
    const call = new GrpcCall(stream, headers, method.description, method.metrics);
    const reader = new MessageReader(call, method.description, method.handler(call), this.#requestBytesMax);
    if (timeoutMs <= TIMER_MS_MAX) {
      // Enforce the deadline here too. Clients normally cancel the call, but a proxy or a disconnected client may not.
      const expire = (): void => reader.reject(new StatusError(status.DEADLINE_EXCEEDED, 'context deadline exceeded'));
      // Add 1 ms, because a timer can fire that much early. If the server ended the call before the client's own
      // deadline, the Go client would send its write again.
      const cancelTimer = after(timeoutMs + 1, expire);
      stream.on('close', cancelTimer);
    }
    return reader;
  }
}

const UNIT_MS: Readonly<Record<string, number>> = { H: 3_600_000, M: 60_000, S: 1000, m: 1, u: 1e-3, n: 1e-6 };
/** The longest timeout that fits a Node.js timer, about 24 days. A longer `grpc-timeout` is ignored. */
const TIMER_MS_MAX = 2 ** 31 - 2;

/** Parses a `grpc-timeout` header. Returns `NaN` if it is invalid. */
function timeoutMsOf(header: string): number {
  const [, count, unit = ''] = /^(\d{1,8})([HMSmun])$/.exec(header) ?? [];
  return Math.ceil(Number(count) * (UNIT_MS[unit] ?? Number.NaN));
}

const BLOCKING_METHODS = new Set(['/v3lockpb.Lock/Lock', '/v3electionpb.Election/Campaign']);

/**
 * Counts the calls that shutdown waits for. Streams and lock waits are excluded, because they can last indefinitely.
 */
export class ShortCalls {
  #count = 0;
  readonly #waiting = new Set<() => void>();

  /** Counts a call until its response has been sent, unless the call is a stream or a lock wait. */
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
      const cancelTimer = every(timeoutMs, resolve);
      await promise.finally(cancelTimer);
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
