/** Finds the method that a client calls. */
import type { IncomingHttpHeaders } from 'node:http2';
import { type MethodDescription, methodsOf } from '../wire/schema.ts';
import { type Call, type CallListener, endCall, GrpcCall, MessageReader } from './grpc-call.ts';
import type { ServerStream, StreamListener } from './http2-stream.ts';
import { ShortCalls } from './short-calls.ts';
import { StatusError } from './status.ts';
import { status } from './status-codes.ts';

/** Begins to deal with a call. */
export type Handler = (call: Call) => CallListener;

/** By the names of the methods. */
export type Service = Readonly<Record<string, Handler>>;

const NO_LISTENER: StreamListener = {
  onData: () => undefined,
  onEnd: () => undefined,
  onGone: () => undefined,
};

export interface Method {
  readonly description: MethodDescription;
  readonly handler: Handler;
}

export class GrpcServer {
  readonly shortCalls: ShortCalls = new ShortCalls();
  readonly #methods = new Map<string, Method>();
  readonly #requestBytesMax: number;

  constructor(requestBytesMax: number) {
    this.#requestBytesMax = requestBytesMax;
  }

  /** `name`: as in `etcdserverpb.KV`. @throws TypeError for a method that it does not have there */
  add(name: string, service: Service): void {
    const descriptions = methodsOf(name);
    for (const [method, handler] of Object.entries(service)) {
      const description = descriptions.get(method);
      if (description === undefined) {
        throw new TypeError(`there is no ${name}.${method}`);
      }
      this.#methods.set(description.path, { description, handler });
    }
  }

  /** `path`: as in `/etcdserverpb.KV/Range`. */
  find(path: string): Method | undefined {
    return this.#methods.get(path);
  }

  /** For `openClientPort`. */
  accept(stream: ServerStream, headers: IncomingHttpHeaders): StreamListener {
    if (headers['content-type']?.startsWith('application/grpc') !== true) {
      stream.end({ ':status': 415 });
      return NO_LISTENER;
    }
    const path = headers[':path'] ?? '';
    const method = this.find(path);
    if (method === undefined) {
      const cure = path.startsWith('/etcdserverpb.Auth/') ? ': clients show a certificate, and name no user' : '';
      endCall(stream, new StatusError(status.UNIMPLEMENTED, `there is no method ${path} here${cure}`));
      return NO_LISTENER;
    }
    this.shortCalls.add(method.description, stream);
    const call = new GrpcCall(stream, headers, method.description);
    return new MessageReader(call, method.description, method.handler(call), this.#requestBytesMax);
  }
}
