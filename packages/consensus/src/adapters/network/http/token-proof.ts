/**
 * The messages with which a caller and a server prove to each other that they have a token, without sending it:
 *
 * ```text
 *   caller (proof-client.ts)                                         server (proof-server.ts)
 *   hello:    token ID, caller's nonce                        ───>
 *                                                             <───   401: server's nonce, HMAC(challenge, nonces)
 *   request:  token ID, nonces, HMAC(request, nonces, ...)    ───>
 *                                                             <───   HMAC(response, nonces, ...)
 * ```
 *
 * The caller's parts are in the header `authorization`, and the server's in `PROOF_HEADER`.
 */
import { createHash, createHmac, timingSafeEqual } from 'node:crypto';
import type { IncomingHttpHeaders } from 'node:http';

const SCHEME = 'Zlayer-Proof ';

export const PROOF_HEADER = 'x-zlayer-proof';

/** The header with the digest of a request's body, through which the request's proof covers the body. */
export const BODY_HEADER = 'x-zlayer-body';

/** The value of `PROOF_HEADER` if the server does not have the token, or the caller's proof is wrong. */
export const REFUSED = 'refused';

/** The value of `PROOF_HEADER` if the server's nonce was used already, or comes from another server. */
export const UNKNOWN_NONCE = 'unknown-nonce';

/** What the proofs of one request have in common. */
export interface Exchange {
  readonly token: string;
  readonly callerNonce: string;
  readonly serverNonce: string;
}

export interface ProvedRequest {
  readonly method: string;
  /** The path after the prefix. */
  readonly route: string;
  readonly headers: IncomingHttpHeaders;
}

export interface ProvedResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: Uint8Array;
}

/** Names a token without revealing it, so that a server finds it among its credentials. The name grants nothing. */
export function tokenIdOf(token: string): string {
  return hmac(token, ['id']);
}

export function challengeProof(exchange: Exchange): string {
  return proofOf('challenge', exchange, []);
}

/** The proof covers our headers, which name the addressed node and its store, so it is useless for any other request. */
export function requestProof(exchange: Exchange, { method, route, headers }: ProvedRequest): string {
  return proofOf('request', exchange, [method, route, ownHeaders(headers)]);
}

/** @param response `null` at the operations endpoints, whose responses may be streams. */
export function responseProof(exchange: Exchange, response: ProvedResponse | null): string {
  const content = response === null ? [] : [response.status, ownHeaders(response.headers), digestOf(response.body)];
  return proofOf('response', exchange, content);
}

/** Compares in constant time. */
export function isProof(given: unknown, expected: string): boolean {
  const [left, right] = [Buffer.from(String(given)), Buffer.from(expected)];
  return left.byteLength === right.byteLength && timingSafeEqual(left, right);
}

export function digestOf(body: string | Uint8Array): string {
  return createHash('sha256').update(body).digest('base64url');
}

/** Returns the `authorization` header with these parts. */
export function toAuthorization(parts: readonly string[]): string {
  return SCHEME + parts.join('.');
}

/** Returns the parts of an `authorization` header, or `null` if it has another scheme. */
export function partsOf(authorization: string | undefined): readonly string[] | null {
  return authorization?.startsWith(SCHEME) === true ? authorization.slice(SCHEME.length).split('.') : null;
}

function proofOf(label: string, { token, callerNonce, serverNonce }: Exchange, content: readonly unknown[]): string {
  return hmac(token, [label, callerNonce, serverNonce, ...content]);
}

function hmac(token: string, fields: readonly unknown[]): string {
  return createHmac('sha256', token)
    .update(JSON.stringify(['zlayer-consensus', ...fields]))
    .digest('base64url');
}

/** Proxies add, remove and reorder the other headers. */
function ownHeaders(headers: IncomingHttpHeaders): readonly unknown[] {
  return Object.keys(headers)
    .filter((name) => name.startsWith('x-zlayer-') && name !== PROOF_HEADER)
    .sort()
    .map((name) => [name, headers[name]]);
}
