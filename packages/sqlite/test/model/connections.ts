/** Connections to a node's database from this thread and from another one, used alike and without waiting for turns. */
import { DatabaseSync } from 'node:sqlite';
import { MessageChannel, type MessagePort, receiveMessageOnPort, Worker } from 'node:worker_threads';

export type Row = Readonly<Record<string, unknown>>;

export interface Connection {
  /** Runs statements without results. */
  exec(sql: string): void;
  /** The first row of a query. */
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

/** What the thread is asked to do with one of its connections; opening it if it is new. */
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
  /** Not 0 as soon as an answer is there. */
  readonly responded: Int32Array;
}

/** A thread with connections of its own. The caller stands still until it has answered. */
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
    // The thread may still be about to wake whoever waited for its last answer.
    while (Atomics.load(this.#responded, 0) === 0) {
      if (Atomics.wait(this.#responded, 0, 0, 60_000) === 'timed-out') {
        throw new Error('the thread does not answer');
      }
    }
    const { row, error }: ThreadResponse = receiveMessageOnPort(this.#port)?.message ?? { row: {}, error: 'nothing' };
    if (error !== null) {
      throw new Error(`in the thread: ${error}`);
    }
    return row;
  }
}
