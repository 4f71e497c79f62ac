/**
 * The shell's client for Hrana, libSQL's HTTP protocol. It never repeats a statement. It keeps a *stream*, the
 * equivalent of a connection, only during a transaction. Each response has a *baton*: the token that continues the
 * stream.
 */
import { isInTransaction } from '../../remote/batons.ts';
import { NO_RESULT, type WireBatchResult, type WireError, type WireResult } from '../../remote/protocol.ts';
import { commandOf, readHead } from '../../sql/sql-text.ts';

/** The error codes which prove that a request was not sent. */
const NOT_CONNECTED: ReadonlySet<unknown> = new Set([
  'ECONNREFUSED',
  'ENOTFOUND',
  'EAI_AGAIN',
  'UND_ERR_CONNECT_TIMEOUT',
]);

/** The results of the statements before the first one that failed, and its error. */
export interface Outcome {
  readonly results: readonly WireResult[];
  readonly error: WireError | null;
}

interface Reply {
  readonly baton: string | null;
  readonly results: readonly [
    batch: { readonly response: { readonly result: WireBatchResult } },
    pragma: { readonly response?: { readonly result: WireResult } },
  ];
}

class RequestError extends Error {
  readonly code: string;

  constructor({ code, message }: WireError) {
    super(message);
    this.code = code;
  }
}

export class ShellClient {
  readonly #urls: readonly string[];
  readonly #headers: Readonly<Record<string, string>>;
  /**
   * The stream of the open transaction, or null. After a failed request, the value is `lost` until the user ends the
   * transaction.
   */
  #stream: { readonly url: string; readonly baton: string | null } | 'lost' | null = null;
  /** The user's setting of PRAGMA foreign_keys, which must be repeated on every new stream. */
  #enforcesForeignKeys = true;

  constructor(urls: readonly string[], token: string | null) {
    this.#urls = urls;
    this.#headers = { 'content-type': 'application/json', ...(token !== null && { authorization: `Bearer ${token}` }) };
  }

  get hasTransaction(): boolean {
    return this.#stream !== null;
  }

  /** Runs statements in one request, up to the first that fails. */
  async run(statements: readonly string[]): Promise<Outcome> {
    if (this.#stream === 'lost') {
      return await this.#runAfterLoss(statements);
    }
    const preamble = this.#stream === null && !this.#enforcesForeignKeys ? ['PRAGMA foreign_keys = off'] : [];
    const steps = [...preamble, ...statements].map((sql, index) => ({
      stmt: { sql },
      condition: index === 0 ? null : { type: 'ok', step: index - 1 },
    }));
    const requests = [
      { type: 'batch', batch: { steps } },
      { type: 'execute', stmt: { sql: 'PRAGMA foreign_keys' } },
    ];
    try {
      const { url, reply } = await this.#send(requests);
      const [batch, pragma] = reply.results;
      const [setting] = pragma.response?.result.rows[0] ?? [];
      if (setting?.type === 'integer') {
        this.#enforcesForeignKeys = setting.value === '1';
      }
      this.#stream = { url, baton: reply.baton };
      // Use the baton instead of `get_autocommit` to tell whether a transaction is open. If SQLite has rolled a
      // transaction back but the user has not ended it yet, only the baton still shows that transaction.
      if (!isInTransaction(reply.baton)) {
        await this.close();
      }
      const { step_results, step_errors } = batch.response.result;
      const results = step_results.slice(preamble.length).filter((result) => result !== null);
      return { results, error: step_errors.find((error) => error !== null) ?? null };
    } catch (error) {
      if (!(error instanceof RequestError)) {
        throw error;
      }
      // Mark the transaction as lost if the user would expect it to be open after these statements.
      const types = statements.map((text) => commandOf(readHead(text).words).type);
      const last = types.findLast((type) => type === 'begin' || type === 'commit' || type === 'rollback');
      const isLost = last === undefined ? this.hasTransaction : last === 'begin';
      await this.close();
      this.#stream = isLost ? 'lost' : null;
      return { results: [], error };
    }
  }

  /** Rolls back the open transaction, if there is one. */
  async close(): Promise<void> {
    if (this.#stream !== null && this.#stream !== 'lost') {
      // If this fails, the server closes the stream when it expires.
      await this.#send([{ type: 'close' }]).catch(() => undefined);
    }
    this.#stream = null;
  }

  /**
   * Rejects statements until the user ends a lost transaction, so that its remaining statements are not committed one
   * by one.
   */
  async #runAfterLoss([first = '', ...others]: readonly string[]): Promise<Outcome> {
    const { type } = commandOf(readHead(first).words);
    this.#stream = type === 'commit' || type === 'rollback' ? null : 'lost';
    if (type === 'rollback') {
      const { results, error } = await this.run(others);
      return { results: [NO_RESULT, ...results], error };
    }
    const message = `the transaction was rolled back${this.#stream === null ? '' : ': end it with ROLLBACK'}`;
    return { results: [], error: { code: 'TRANSACTION_ABORTED', message } };
  }

  /** Sends to the node of the open stream, or to the first node that accepts a connection. */
  async #send(requests: readonly object[]): Promise<{ readonly url: string; readonly reply: Reply }> {
    const stream = this.#stream === 'lost' ? null : this.#stream;
    const urls = stream === null ? this.#urls : [stream.url];
    const body = JSON.stringify({ baton: stream?.baton ?? null, requests });
    for (const url of urls) {
      const reply = await this.#post(url, body);
      if (reply !== null) {
        return { url, reply };
      }
    }
    throw new RequestError({ code: 'UNREACHABLE', message: `cannot connect to ${urls.join(', ')}` });
  }

  /** Returns null if no connection could be made. */
  async #post(url: string, body: string): Promise<Reply | null> {
    try {
      const options = { method: 'POST', headers: this.#headers, body, redirect: 'error' } as const;
      const response = await fetch(`${url.replace(/\/$/, '')}/v3/pipeline`, options);
      if (response.headers.get('content-type') !== 'application/json') {
        throw new Error(`HTTP status ${response.status}, and no JSON`);
      }
      // Safe: the server is trusted to follow the protocol.
      const reply = (await response.json()) as Reply & WireError;
      if (!response.ok) {
        const advice = response.status === 401 ? ': pass a token that the node accepts with --token-file' : '';
        throw new RequestError({ code: reply.code, message: reply.message + advice });
      }
      return reply;
    } catch (error) {
      if (error instanceof RequestError) {
        throw error;
      }
      const { code, message } = Object(Object(error).cause ?? error);
      if (NOT_CONNECTED.has(code)) {
        return null;
      }
      const outcome = 'so a write or COMMIT may or may not have been applied';
      throw new RequestError({
        code: 'INDETERMINATE',
        message: `no valid response from ${url} (${message}), ${outcome}`,
      });
    }
  }
}
