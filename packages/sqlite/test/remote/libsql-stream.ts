/** Sends the requests of the package `libsql`, on a connection that the test can close. */
import { once } from 'node:events';
import { Agent, request } from 'node:http';
import type { Socket } from 'node:net';
import { json } from 'node:stream/consumers';
import type { TestContext } from 'node:test';
import type { WireError } from '../../src/remote/protocol.ts';

export class LibsqlStream {
  url: string;
  /** The message of the first error in the last response. */
  message = '';
  isAutocommit = true;
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 1 });
  readonly #headers: Readonly<Record<string, string>>;
  #socket: Socket | null = null;
  #baton: string | null = null;

  constructor(t: TestContext, url: string, headers: Readonly<Record<string, string>> = {}) {
    this.url = url;
    this.#headers = { host: new URL(url).host, 'x-libsql-client-version': 'libsql-remote-0.10.0', ...headers };
    t.after(() => this.#agent.destroy());
  }

  /** Resolves with the error code of each statement, or OK. */
  async run(...statements: readonly string[]): Promise<string> {
    const steps = statements.map((sql) => ({ stmt: { sql } }));
    const requests = [{ type: 'batch', batch: { steps } }, { type: 'get_autocommit' }];
    const call = request(`${this.url}/v3/pipeline`, { method: 'POST', agent: this.#agent, headers: this.#headers });
    const [response] = await once(call.end(JSON.stringify({ baton: this.#baton, requests })), 'response');
    this.#socket = call.socket;
    const { baton, results } = Object(await json(response));
    const errors: readonly (WireError | null)[] = results[0].response.result.step_errors;
    this.#baton = baton;
    this.isAutocommit = results[1].response.is_autocommit;
    this.message = errors.find((error) => error !== null)?.message ?? '';
    return errors.map((error) => error?.code ?? 'OK').join(' ');
  }

  /** Resolves once the server has closed its side too. */
  async disconnect(): Promise<void> {
    if (this.#socket !== null) {
      await once(this.#socket.ref().end(), 'close');
    }
  }
}
