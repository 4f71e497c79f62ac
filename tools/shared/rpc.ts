/** Remote procedure calls to a child process over its IPC channel. Calls may overlap, and each has its own timeout. */
import type { ChildProcess } from 'node:child_process';
import { flushCompileCache } from 'node:module';

/** The parameter type and result type of each method, by name. */
export type RpcMethods = Readonly<Record<string, { readonly params: unknown; readonly result: unknown }>>;

export type RpcHandlers<Methods extends RpcMethods> = {
  readonly [Name in keyof Methods]: (params: Methods[Name]['params']) => Promise<Methods[Name]['result']>;
};

interface Request {
  readonly id: number;
  readonly method: string;
  readonly params: unknown;
}

type Response =
  | { readonly id: number; readonly type: 'done'; readonly result: unknown }
  | { readonly id: number; readonly type: 'failed'; readonly code: string; readonly message: string };

interface Notification {
  readonly id: null;
  readonly event: unknown;
}

/** Longer than any benchmark load. It only ensures that a hung process fails its caller. */
const DEFAULT_TIMEOUT_MS = 3_600_000;

/** The handler in the child process threw an error. */
export class RpcError extends Error {
  /** The `code` of the original error, or an empty string if it had none. */
  readonly code: string;

  constructor(code: string, message: string) {
    super(message);
    this.code = code;
  }
}

/** Calls the methods that a child process provides with `serveRpc`. Disposing of it kills the process. */
export class RpcClient<Methods extends RpcMethods> {
  readonly child: ChildProcess;
  /** The calls in flight, by ID. Each is settled with its response, or with the reason why none will arrive. */
  readonly #pending = new Map<number, (response: Response | string) => void>();
  #lastId = 0;

  /** `onEvent` receives the events that the child sends with `notifyParent`. */
  constructor(child: ChildProcess, onEvent: (event: unknown) => void = () => undefined) {
    this.child = child;
    child.on('message', (message: Response | Notification) => {
      if (message.id === null) {
        onEvent(message.event);
      } else {
        this.#pending.get(message.id)?.(message);
      }
    });
    child.on('exit', (code, signal) => {
      for (const settle of this.#pending.values()) {
        settle(`the process exited with ${signal ?? `code ${code}`}`);
      }
    });
    // A write fails if the child dies at the same time. The exit listener reports that to the caller.
    child.on('error', () => undefined);
  }

  get isRunning(): boolean {
    return this.child.exitCode === null && this.child.signalCode === null;
  }

  /** @throws RpcError if the handler threw; Error if the process exited or the call timed out */
  async call<Name extends keyof Methods & string>(
    method: Name,
    params: Methods[Name]['params'],
    timeoutMs: number = DEFAULT_TIMEOUT_MS,
  ): Promise<Methods[Name]['result']> {
    if (!this.child.connected) {
      throw new Error(`'${method}': the process is not connected`);
    }
    this.#lastId += 1;
    const id = this.#lastId;
    const response = await new Promise<Response | string>((resolve) => {
      const timer = setTimeout(() => resolve(`no response within ${timeoutMs} ms`), timeoutMs);
      this.#pending.set(id, (outcome) => {
        clearTimeout(timer);
        resolve(outcome);
      });
      const request: Request = { id, method, params };
      this.child.send(request, () => undefined);
    });
    this.#pending.delete(id);
    if (typeof response === 'string') {
      throw new Error(`'${method}': ${response}`);
    }
    if (response.type === 'failed') {
      throw new RpcError(response.code, `'${method}': ${response.message}`);
    }
    return response.result;
  }

  /** Sends SIGKILL and waits for the exit. This also works on a paused process. */
  kill(): Promise<void> {
    return this.#end(() => this.child.kill('SIGKILL'));
  }

  /** Lets the process exit on its own, so that it can write a CPU profile, and waits for that. */
  disconnect(): Promise<void> {
    return this.#end(() => this.child.connected && this.child.disconnect());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.kill();
  }

  async #end(request: () => void): Promise<void> {
    if (this.isRunning) {
      const exit = new Promise((resolve) => this.child.once('exit', resolve));
      request();
      await exit;
    }
  }
}

/** Serves calls from the parent process. This process then ignores SIGINT and SIGTERM, and exits when the parent does. */
export function serveRpc<Methods extends RpcMethods>(handlers: RpcHandlers<Methods>): void {
  // Node.js writes the compile cache on exit, but these processes are usually killed.
  flushCompileCache();
  process.on('SIGINT', () => undefined);
  process.on('SIGTERM', () => undefined);
  process.once('disconnect', () => process.exit());
  process.on('message', (request: Request) => {
    void handle(handlers, request).then(send);
  });
}

/** Sends an event to the parent process. */
export function notifyParent(event: unknown): void {
  send({ id: null, event });
}

function send(message: Response | Notification): void {
  // If the parent has disconnected, this process is about to exit.
  if (process.connected) {
    process.send?.(message, () => undefined);
  }
}

async function handle<Methods extends RpcMethods>(
  handlers: RpcHandlers<Methods>,
  { id, method, params }: Request,
): Promise<Response> {
  try {
    const handler = handlers[method];
    if (handler === undefined) {
      throw new Error(`unknown method '${method}'`);
    }
    return { id, type: 'done', result: await handler(params) };
  } catch (error) {
    // Any value can be thrown, so the type of `code` is checked below.
    const code = (error as { readonly code?: unknown } | null)?.code;
    const message = error instanceof Error ? (error.stack ?? error.message) : String(error);
    return { id, type: 'failed', code: typeof code === 'string' ? code : '', message };
  }
}
