/**
 * Recognizes the clients whose transactions are unsafe once a request is lost, and chooses what protects them. The
 * server cannot see the loss in their later requests.
 *
 * - The packages named `libsql` continue their stream, even if the lost request was a ROLLBACK. Their later writes
 *   would join a transaction that nobody commits. Only a closed connection reveals the loss, and an HTTP proxy can lose
 *   a request without closing one.
 * - Turso's serverless drivers forget their stream. The rest of their transaction would be committed statement by
 *   statement.
 */
import type { IncomingMessage } from 'node:http';
import type { Step, StreamRequest } from './protocol.ts';

/** A restriction of a client's transactions. It does not apply to those that cannot write. */
export interface Safeguard {
  /** A transaction is rolled back if it is still open when its connection closes, or when its request ends. */
  readonly endsWith: 'connection' | 'request';
  /**
   * If true, a refused BEGIN that arrives alone succeeds, and the statements after it fail instead. After a failed
   * BEGIN, TypeORM miscounts its transactions, and later saves without one. This needs a client that keeps its stream.
   */
  readonly acceptsLoneBegin?: true;
  /** The cause and the remedies, for the error of such a transaction. */
  readonly reason: string;
}

/** The parts of an HTTP request by which its client is recognized. */
export type RequestHead = Pick<IncomingMessage, 'url' | 'headers' | 'rawHeaders' | 'httpVersion'>;

type Body = { readonly requests: readonly StreamRequest[] } | { readonly steps: readonly Step[] };

/**
 * Matches the header `x-libsql-client-version` of the Rust crate, on which the packages for npm and Python are built.
 * The client for Go is unrelated: `database/sql` ends its stream after each transaction, and its HTTP client closes
 * idle connections while transactions are open.
 */
const LIBSQL_VERSION = /^libsql-remote-(?!go-)/;
const PROXY_HEADER = /^(?:forwarded|via|x-forwarded-.*|x-real-ip)$/;

const REMEDY =
  'use @libsql/client, or set remote.allowUnsafeTransactions (--allow-unsafe-transactions) if the program opens a ' +
  'new connection after any error';

const LIBSQL: Safeguard = {
  endsWith: 'connection',
  reason:
    'its connection closed or moved to another node, it exceeded idleLimitMs, or a request was refused. libsql also ' +
    `closes its connection if a large result is left unread. Read all rows, ${REMEDY}`,
};
const LIBSQL_BEHIND_PROXY: Safeguard = {
  endsWith: 'request',
  acceptsLoneBegin: true,
  reason:
    'behind an HTTP proxy, the package libsql loses writes after a lost request, so its transactions cannot span ' +
    `requests. Send one script, balance in TCP mode, ${REMEDY}`,
};
const SERVERLESS: Safeguard = {
  endsWith: 'request',
  reason:
    '@tursodatabase/serverless and turso-serverless commit half a transaction after a lost request, so their ' +
    `transactions cannot span requests. Send a batch with a mode, ${REMEDY}`,
};

/** Returns null for a client that needs no safeguard. */
export function safeguardOf(head: RequestHead, body: Body): Safeguard | null {
  const version = head.headers['x-libsql-client-version'];
  if (version === undefined) {
    return isServerless(head, body) ? SERVERLESS : null;
  }
  if (!LIBSQL_VERSION.test(String(version))) {
    return null;
  }
  return hasProxiedLibsql(head) ? LIBSQL_BEHIND_PROXY : LIBSQL;
}

/** True for the step with which the serverless drivers end each cursor, to learn whether a transaction is open. */
export function isAutocommitProbe({ condition, statement }: Step): boolean {
  return condition?.type === 'is_autocommit' && statement.source === 'SELECT 1' && !statement.wantsRows;
}

/**
 * The serverless drivers send no header of their own. They use version 3, and follow their SQL with a question for the
 * state of the transaction, in one of two fixed forms.
 */
function isServerless({ url }: RequestHead, body: Body): boolean {
  if ('steps' in body) {
    const [, probe] = body.steps;
    return body.steps.length === 2 && probe !== undefined && isAutocommitProbe(probe);
  }
  const [first, second] = body.requests;
  const runsSql = first?.type === 'sequence' || first?.type === 'batch';
  const hasProbe = body.requests.length === 2 && second?.type === 'get_autocommit';
  return runsSql && hasProbe && url?.startsWith('/v3/') === true;
}

/**
 * True if a proxy has added a header to a request of `libsql`, or has rewritten it. That client uses HTTP/1.1, keeps
 * its connection, and writes the names of headers in lower case. nginx, for one, adds no header by default.
 */
function hasProxiedLibsql({ headers, rawHeaders, httpVersion }: RequestHead): boolean {
  const isRewritten = httpVersion !== '1.1' || headers.connection === 'close' || rawHeaders.includes('Host');
  return isRewritten || Object.keys(headers).some((name) => PROXY_HEADER.test(name));
}
