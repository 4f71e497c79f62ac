/** Bidirectional calls between two threads. Arguments and results must be supported by `structuredClone`. */
import {
  MessageChannel,
  type MessagePort,
  receiveMessageOnPort,
  type Transferable,
  type Worker,
} from 'node:worker_threads';
import * as library from 'zlayer-consensus';
import { ConsensusError, type ErrorCode, IndeterminateError, TimeoutError } from 'zlayer-consensus';
import { describeValue, isError, whenAborted } from 'zlayer-consensus/toolkit';
import { ReplicaFileError, type ReplicaFileErrorCode } from '../../sql/errors.ts';
import { soon } from '../../sql/system/pause.ts';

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
  /**
   * Set it if the call changes something. Only the handler knows whether it has, so an aborted call waits for the
   * handler, and the call fails with `INDETERMINATE` if the other thread exits.
   */
  readonly isWrite?: boolean;
  /**
   * If true, the call may wait for the end of this iteration of the event loop, and the handlers of such calls then run in
   * one tick. Their arguments and results must be certain to be cloneable. All messages keep their order.
   */
  readonly isBatched?: boolean;
}

/** Calls a handler. Rejects with the handler's error or with the signal's reason. */
export type Call = (name: string, args: readonly unknown[], settings?: CallSettings) => Promise<unknown>;

type Message =
  | {
      readonly type: 'call';
      readonly id: number;
      readonly name: string;
      readonly args: readonly unknown[];
      readonly hasSignal: boolean;
      /** Set by `callSync`, which waits for `isDone` and then reads the response from the other end of `port`. */
      readonly sync?: { readonly port: MessagePort; readonly isDone: Int32Array };
    }
  | { readonly type: 'abort'; readonly id: number }
  | Response;

type Response =
  | { readonly type: 'result'; readonly id: number; readonly value: unknown }
  | { readonly type: 'error'; readonly id: number; readonly error: SerializedError };

interface Waiting {
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
  readonly isWrite: boolean;
}

/** A thread that is blocked in `callSync` cannot notice that the other thread has exited. */
const SYNC_TIMEOUT_MS = 10_000;

export class ThreadRpc {
  readonly #port: MessagePort | Worker;
  readonly #handlers: Handlers;
  readonly #waiting = new Map<number, Waiting>();
  readonly #running = new Map<number, AbortController | null>();
  #batch: Message[] = [];
  #lastId = 0;
  #endedBy: Error | null = null;

  constructor(port: MessagePort | Worker, handlers: Handlers) {
    this.#port = port;
    this.#handlers = handlers;
    port.on('message', (received: Message | Message[]) => {
      for (const message of Array.isArray(received) ? received : [received]) {
        this.#receive(message, message !== received);
      }
    });
  }

  readonly call: Call = async (name, args, { signal, transfer = [], isWrite = false, isBatched = false } = {}) => {
    signal?.throwIfAborted();
    if (this.#endedBy !== null) {
      throw this.#endedBy;
    }
    this.#lastId += 1;
    const id = this.#lastId;
    const { promise, resolve, reject } = Promise.withResolvers<unknown>();
    const onAbort = (): void => {
      this.#post({ type: 'abort', id });
      if (!isWrite) {
        reject(signal?.reason);
      }
    };
    this.#waiting.set(id, { resolve, reject, isWrite });
    const stopListening = signal && whenAborted(signal, onAbort);
    try {
      this.#sendCall({ type: 'call', id, name, args, hasSignal: signal !== undefined }, { transfer, isBatched });
      return await promise;
    } catch (error) {
      throw signal?.aborted === true && Object(error).code !== 'INDETERMINATE' ? signal.reason : error;
    } finally {
      this.#waiting.delete(id);
      stopListening?.();
    }
  };

  /** Blocks this thread until a handler has returned. That handler must not wait for this thread. */
  readonly callSync = (name: string, args: readonly unknown[]): unknown => {
    if (this.#endedBy !== null) {
      throw this.#endedBy;
    }
    const { port1: responses, port2: port } = new MessageChannel();
    const isDone = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
    try {
      this.#sendCall(
        { type: 'call', id: 0, name, args, hasSignal: false, sync: { port, isDone } },
        { transfer: [port] },
      );
      Atomics.wait(isDone, 0, 0, SYNC_TIMEOUT_MS);
      const response: Response | undefined = receiveMessageOnPort(responses)?.message;
      if (response === undefined) {
        throw new TimeoutError('the call to the consensus thread', SYNC_TIMEOUT_MS);
      }
      if (response.type === 'error') {
        throw deserializeError(response.error);
      }
      return response.value;
    } finally {
      responses.close();
    }
  };

  /** Rejects all pending and future calls. Call it when the other thread has exited. */
  end(error: Error): void {
    this.#endedBy ??= error;
    for (const { reject, isWrite } of this.#waiting.values()) {
      reject(isWrite ? new IndeterminateError(error.message, { cause: error }) : error);
    }
  }

  #sendCall(call: Message, settings: CallSettings): void {
    try {
      this.#post(call, settings);
    } catch (cause) {
      throw new TypeError(`options and arguments must be plain data: ${Object(cause).message}`, { cause });
    }
  }

  #post(message: Message, { transfer, isBatched }: CallSettings = {}): void {
    if (isBatched !== true) {
      this.#flush();
      this.#port.postMessage(message, transfer);
    } else if (this.#batch.push(message) === 1) {
      soon(() => this.#flush());
    }
  }

  #flush(): void {
    if (this.#batch.length > 0) {
      this.#port.postMessage(this.#batch);
      this.#batch = [];
    }
  }

  #receive(message: Message, isBatched: boolean): void {
    const { type, id } = message;
    if (type === 'call') {
      void this.#handle(message, isBatched);
    } else if (type === 'abort') {
      this.#running.get(id)?.abort();
    } else if (type === 'result') {
      this.#waiting.get(id)?.resolve(message.value);
    } else {
      this.#waiting.get(id)?.reject(deserializeError(message.error));
    }
  }

  async #handle(
    { id, name, args, hasSignal, sync }: Extract<Message, { type: 'call' }>,
    isBatched: boolean,
  ): Promise<void> {
    const respond = (response: Response, settings?: CallSettings): void =>
      sync === undefined ? this.#post(response, settings) : sync.port.postMessage(response);
    const controller = hasSignal ? new AbortController() : null;
    this.#running.set(id, controller);
    try {
      const value = await this.#handlers[name]?.(controller?.signal, ...(args as never[]));
      respond({ type: 'result', id, value }, { isBatched });
    } catch (error) {
      respond({ type: 'error', id, error: serializeError(error) });
    } finally {
      this.#running.delete(id);
      if (sync !== undefined) {
        Atomics.store(sync.isDone, 0, 1);
        Atomics.notify(sync.isDone, 0);
      }
    }
  }
}

/** An error in transit between threads. `structuredClone` would drop its class, and properties such as `code`. */
export type SerializedError =
  | { readonly type: 'cloned'; readonly error: unknown; readonly code: string | null }
  | (Explanation & { readonly type: 'file'; readonly code: ReplicaFileErrorCode })
  | (Explanation & {
      readonly type: 'library';
      readonly code: ErrorCode;
      readonly fields: object;
      readonly hasSubclass: boolean;
    });

interface Explanation {
  readonly message: string;
  readonly cause: SerializedError | undefined;
}

/** A chain of causes may be a cycle. */
const CAUSES_MAX = 8;

/** Omits whatever cannot be cloned, so that the result can always be sent. */
export function serializeError(error: unknown, depth = 0): SerializedError {
  const explain = ({ message, cause }: Error): Explanation => ({
    message,
    cause: cause === undefined || depth === CAUSES_MAX ? undefined : serializeError(cause, depth + 1),
  });
  if (error instanceof ReplicaFileError) {
    return { type: 'file', code: error.code, ...explain(error) };
  }
  if (ConsensusError.is(error)) {
    const all = { ...error };
    const fields = isCloneable(all) ? all : Object.fromEntries(Object.entries(all).filter(isCloneable));
    const hasSubclass = error instanceof classOf(error);
    return { type: 'library', code: error.code, ...explain(error), fields, hasSubclass };
  }
  const code = isError(error) && 'code' in error && typeof error.code === 'string' ? error.code : null;
  const cloneable = isCloneable(error) ? error : new Error(isError(error) ? error.message : describeValue(error));
  return { type: 'cloned', error: cloneable, code };
}

export function deserializeError(sent: SerializedError): unknown {
  if (sent.type === 'cloned') {
    return sent.code === null ? sent.error : Object.assign(Object(sent.error), { code: sent.code });
  }
  const cause = sent.cause && deserializeError(sent.cause);
  if (sent.type === 'file') {
    return new ReplicaFileError(sent.code, sent.message, cause);
  }
  const error = Object.assign(new ConsensusError(sent.code, sent.message, cause), sent.fields);
  return sent.hasSubclass ? Object.setPrototypeOf(error, classOf(error).prototype) : error;
}

function isCloneable(value: unknown): boolean {
  try {
    structuredClone(value);
    return true;
  } catch {
    return false;
  }
}

/** The name of an error follows from its code, so it is the same in minified code. */
function classOf({ name }: ConsensusError): typeof ConsensusError {
  return Reflect.get(library, name) ?? ConsensusError;
}

/** Returns a `Call` for handlers on the same thread. */
export function callHere(handlers: Handlers): Call {
  // As with calls between threads, the caller is responsible for the argument types.
  return async (name, args, { signal } = {}) => handlers[name]?.(signal, ...(args as never[]));
}
