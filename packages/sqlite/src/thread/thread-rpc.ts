/** Bidirectional calls between two threads. Arguments and results must be supported by `structuredClone`. */
import type { MessagePort, Transferable, Worker } from 'node:worker_threads';
import { ConsensusError, type ErrorCode } from 'zlayer-consensus';
import { whenAborted } from 'zlayer-consensus/internal';
import { ReplicaFileError, type ReplicaFileErrorCode } from '../errors.ts';

/**
 * Handlers by name. `signal` mirrors the caller's signal. Arguments are not validated, as both sides run the same code.
 */
export interface Handlers {
  readonly [name: string]: (signal: AbortSignal | undefined, ...args: never[]) => unknown;
}

export interface CallSettings {
  readonly signal?: AbortSignal | undefined;
  /** Objects whose ownership moves to the other thread. */
  readonly transfer?: readonly Transferable[];
}

/** Calls a handler. Rejects with the handler's error or with the signal's reason. */
export type Call = (name: string, args: readonly unknown[], settings?: CallSettings) => Promise<unknown>;

type Message =
  | {
      readonly type: 'call';
      readonly id: number;
      readonly name: string;
      readonly args: readonly never[];
      readonly hasSignal: boolean;
    }
  | { readonly type: 'abort'; readonly id: number }
  | { readonly type: 'result'; readonly id: number; readonly value: unknown }
  | { readonly type: 'error'; readonly id: number; readonly error: SerializedError };

interface Waiting {
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
}

export class ThreadRpc {
  readonly #port: MessagePort | Worker;
  readonly #handlers: Handlers;
  readonly #waiting = new Map<number, Waiting>();
  readonly #running = new Map<number, AbortController | null>();
  #lastId = 0;
  #endedBy: Error | null = null;

  constructor(port: MessagePort | Worker, handlers: Handlers) {
    this.#port = port;
    this.#handlers = handlers;
    port.on('message', (message: Message) => this.#receive(message));
  }

  readonly call: Call = async (name, args, { signal, transfer = [] } = {}) => {
    signal?.throwIfAborted();
    if (this.#endedBy !== null) {
      throw this.#endedBy;
    }
    this.#lastId += 1;
    const id = this.#lastId;
    const { promise, resolve, reject } = Promise.withResolvers<unknown>();
    const onAbort = (): void => {
      this.#port.postMessage({ type: 'abort', id });
      reject(signal?.reason);
    };
    this.#waiting.set(id, { resolve, reject });
    const stopListening = signal && whenAborted(signal, onAbort);
    try {
      this.#port.postMessage({ type: 'call', id, name, args, hasSignal: signal !== undefined }, transfer);
      return await promise;
    } finally {
      this.#waiting.delete(id);
      stopListening?.();
    }
  };

  /** Rejects all pending and future calls with `error`. Call it when the other thread has exited. */
  end(error: Error): void {
    this.#endedBy ??= error;
    for (const { reject } of this.#waiting.values()) {
      reject(error);
    }
  }

  #receive(message: Message): void {
    const { type, id } = message;
    if (type === 'call') {
      void this.#handle(message);
    } else if (type === 'abort') {
      this.#running.get(id)?.abort();
    } else if (type === 'result') {
      this.#waiting.get(id)?.resolve(message.value);
    } else {
      this.#waiting.get(id)?.reject(deserializeError(message.error));
    }
  }

  async #handle({ id, name, args, hasSignal }: Extract<Message, { type: 'call' }>): Promise<void> {
    const controller = hasSignal ? new AbortController() : null;
    this.#running.set(id, controller);
    try {
      const value = await this.#handlers[name]?.(controller?.signal, ...args);
      this.#port.postMessage({ type: 'result', id, value });
    } catch (error) {
      this.#port.postMessage({ type: 'error', id, error: serializeError(error) });
    } finally {
      this.#running.delete(id);
    }
  }
}

/** An error in transit between threads. `structuredClone` would drop custom properties such as `code`. */
export type SerializedError =
  | { readonly type: 'cloned'; readonly error: unknown }
  | { readonly type: 'file'; readonly code: ReplicaFileErrorCode; readonly message: string }
  | { readonly type: 'library'; readonly code: ErrorCode; readonly message: string; readonly fields: object };

export function serializeError(error: unknown): SerializedError {
  if (error instanceof ReplicaFileError) {
    return { type: 'file', code: error.code, message: error.message };
  }
  if (ConsensusError.is(error)) {
    return { type: 'library', code: error.code, message: error.message, fields: { ...error } };
  }
  return { type: 'cloned', error };
}

export function deserializeError(sent: SerializedError): unknown {
  if (sent.type === 'file') {
    return new ReplicaFileError(sent.code, sent.message);
  }
  return sent.type === 'cloned' ? sent.error : Object.assign(new ConsensusError(sent.code, sent.message), sent.fields);
}

/** Returns a `Call` for handlers on the same thread. */
export function callHere(handlers: Handlers): Call {
  // As with calls between threads, the caller is responsible for the argument types.
  return async (name, args, { signal } = {}) => handlers[name]?.(signal, ...(args as never[]));
}
