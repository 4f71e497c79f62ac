/** The server's side of the proof of a token. `token-proof.ts` describes the messages. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { ProtocolError } from '../../../base/errors.ts';
import type { Clock } from '../../../base/ports/clock.ts';
import { systemClock, systemRandom } from '../../../base/system/system-ports.ts';
import { UNAUTHENTICATED_TIMEOUT_MS } from './connection-limits.ts';
import type { HttpHeaders } from './rejection.ts';
import {
  BODY_HEADER,
  challengeProof,
  digestOf,
  type Exchange,
  isProof,
  PROOF_HEADER,
  type ProvedResponse,
  partsOf,
  REFUSED,
  requestProof,
  responseProof,
  UNKNOWN_NONCE,
} from './token-proof.ts';

/** The maximum number of nonces that wait for their request. The oldest is dropped to issue another. */
export const NONCES_MAX = 4096;

/** A response without a body, for a request that is not served because its proof is incomplete. */
export interface Challenge {
  readonly status: number;
  readonly headers: HttpHeaders;
}

/** The requests that have proved a token, and those that have failed to. */
const outcomes = new WeakMap<IncomingMessage, (Exchange & { readonly tokenId: string }) | typeof REFUSED>();

/** The connections that have had a challenge. */
const challenged = new WeakSet<object>();

/** Checks the proofs that one service receives. Each of its nonces is valid for one request. */
export class ProofChecker {
  readonly #tokenOf: (tokenId: string) => string | null;
  readonly #clock: Pick<Clock, 'nowMs'>;
  /** When each unused nonce was issued, oldest first. */
  readonly #issuedAtMs = new Map<string, number>();

  /** @param tokenOf Returns the accepted token with an ID, or `null`. */
  constructor(tokenOf: (tokenId: string) => string | null, clock: Pick<Clock, 'nowMs'> = systemClock) {
    this.#tokenOf = tokenOf;
    this.#clock = clock;
  }

  /**
   * Call it once for each request, before `authenticateCaller`, which then knows whether the request has proved a token.
   * @returns The response to send instead of serving the request, or `null`.
   */
  check(request: IncomingMessage, route: string): Challenge | null {
    const parts = partsOf(request.headers.authorization);
    if (parts === null) {
      return null;
    }
    const [tokenId = '', callerNonce = '', serverNonce, proof] = parts;
    const token = this.#tokenOf(tokenId);
    outcomes.set(request, REFUSED);
    if (serverNonce === undefined) {
      return token === null ? null : this.#challenge(request, token, callerNonce);
    }
    const issuedAtMs = this.#issuedAtMs.get(serverNonce);
    this.#issuedAtMs.delete(serverNonce);
    if (issuedAtMs === undefined) {
      return unauthorized(UNKNOWN_NONCE, 'close');
    }
    if (this.#clock.nowMs() - issuedAtMs > UNAUTHENTICATED_TIMEOUT_MS) {
      return { status: 408, headers: { connection: 'close' } };
    }
    if (token !== null) {
      const exchange = { tokenId, token, callerNonce, serverNonce };
      const { method = '', headers } = request;
      const isValid = isProof(proof, requestProof(exchange, { method, route, headers }));
      outcomes.set(request, isValid ? exchange : REFUSED);
    }
    return null;
  }

  #challenge({ socket }: IncomingMessage, token: string, callerNonce: string): Challenge {
    const [oldest] = this.#issuedAtMs.keys();
    if (oldest !== undefined && this.#issuedAtMs.size >= NONCES_MAX) {
      this.#issuedAtMs.delete(oldest);
    }
    const serverNonce = systemRandom.uniqueId();
    this.#issuedAtMs.set(serverNonce, this.#clock.nowMs());
    // The connection stays open for the request, but only once, since its caller has not proved anything.
    const connection = challenged.has(socket) ? 'close' : 'keep-alive';
    challenged.add(socket);
    return unauthorized(`${serverNonce}.${challengeProof({ token, callerNonce, serverNonce })}`, connection);
  }
}

function unauthorized(proof: string, connection: 'close' | 'keep-alive'): Challenge {
  return { status: 401, headers: { 'www-authenticate': 'Zlayer-Proof', [PROOF_HEADER]: proof, connection } };
}

export function sendChallenge(response: ServerResponse, { status, headers }: Challenge): void {
  // Timeout middleware may have responded already.
  if (!response.headersSent) {
    response.writeHead(status, { ...headers, 'cache-control': 'no-store', 'content-length': '0' }).end();
  }
}

/** Returns the ID of the token that a request has proved, or `null`. */
export function provedTokenId(request: IncomingMessage): string | null {
  const outcome = outcomes.get(request) ?? REFUSED;
  return outcome === REFUSED ? null : outcome.tokenId;
}

/** Returns the headers that the response to a request needs, if its caller has tried to prove a token. */
export function proofHeaders(request: IncomingMessage, response: ProvedResponse | null): HttpHeaders {
  const outcome = outcomes.get(request);
  if (outcome === undefined) {
    return {};
  }
  return { [PROOF_HEADER]: outcome === REFUSED ? REFUSED : responseProof(outcome, response) };
}

/** @throws ProtocolError if the request has proved a token for another body */
export function requireProvedBody(request: IncomingMessage, body: Uint8Array): void {
  const isAltered = provedTokenId(request) !== null && request.headers[BODY_HEADER] !== digestOf(body);
  if (isAltered) {
    throw new ProtocolError('the request body differs from the one that was sent: check the proxies in between');
  }
}
