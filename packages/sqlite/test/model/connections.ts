/** One synchronous interface for database connections on this thread and on a worker thread. */
import { DatabaseSync } from 'node:sqlite';
import { MessageChannel, type MessagePort, receiveMessageOnPort, Worker } from 'node:worker_threads';

export type Row = Readonly<Record<string, unknown>>;

export interface Connection {
  /** Runs statements without results. */
  exec(sql: string): void;
  /** Returns the first row of a query. */
  get(sql: string): Row;
  close(): void;
}

export class LocalConnection implements Connection {
  readonly #database: DatabaseSync;

  constructor(path: string, timeout = 5000) {
    this.#database = new DatabaseSync(path, { timeout });
  }

  exec(sql: string): void {
    this.#database.exec(sql);
  }

  get(sql: string): Row {
    return this.#database.prepare(sql).get() ?? {};
  }

  close(): void {
    this.#database.close();
  }
}

/** An operation on one of the worker's connections, which is opened on first use. */
export interface ThreadRequest {
  readonly connection: number;
  readonly path: string;
  readonly call: 'exec' | 'get' | 'close';
  readonly sql: string;
}

export interface ThreadResponse {
  readonly row: Row;
  readonly error: string | null;
}

export interface ThreadData {
  readonly port: MessagePort;
  /** Becomes non-zero when a response is available. */
  readonly responded: Int32Array;
}

/** A worker thread with its own connections. Calls block until it responds. */
export class ConnectionThread {
  readonly #port: MessagePort;
  readonly #responded = new Int32Array(new SharedArrayBuffer(4));
  readonly #worker: Worker;
  #connections = 0;

  constructor() {
    const { port1, port2 } = new MessageChannel();
    this.#port = port1;
    this.#port.unref();
    const workerData: ThreadData = { port: port2, responded: this.#responded };
    const url = new URL('connection-thread.ts', import.meta.url);
    this.#worker = new Worker(url, { workerData, transferList: [port2], trackUnmanagedFds: false });
  }

  open(path: string): Connection {
    this.#connections += 1;
    const connection = this.#connections;
    const send = (call: ThreadRequest['call'], sql: string): Row => this.#send({ connection, path, call, sql });
    return {
      exec: (sql) => void send('exec', sql),
      get: (sql) => send('get', sql),
      close: () => void send('close', ''),
    };
  }

  async end(): Promise<void> {
    await this.#worker.terminate();
  }

  #send(request: ThreadRequest): Row {
    Atomics.store(this.#responded, 0, 0);
    this.#port.postMessage(request);
    // Loop, because the notification for the previous response may arrive late.
    while (Atomics.load(this.#responded, 0) === 0) {
      if (Atomics.wait(this.#responded, 0, 0, 60_000) === 'timed-out') {
        throw new Error('the worker did not respond');
      }
    }
    const { row, error }: ThreadResponse = receiveMessageOnPort(this.#port)?.message ?? { row: {}, error: 'nothing' };
    if (error !== null) {
      throw new Error(`in the thread: ${error}`);
    }
    return row;
  }
}
