/**
 * Authenticates peers by a shared bearer token, or by a certificate that names the node. With neither, only loopback
 * connections are allowed, unless `allowUnauthenticated` is set.
 */
import { createHash, timingSafeEqual } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import type { PeerCertificate, TLSSocket } from 'node:tls';
import type { ConfigProblem } from '../../base/errors.ts';
import { PeerRefusedError, UnauthenticatedError } from '../../base/errors.ts';
import type { NodeId } from '../../core/ids.ts';
import type { InboundHandler } from '../../ports/network.ts';
import { HttpRejection } from './rejection.ts';

/** The node that a certificate was issued to. */
export interface CertifiedNode {
  /** The `clusterName` in the node's configuration. */
  readonly clusterName: string;
  readonly nodeId: NodeId;
}

/** Extracts the node from a certificate whose chain has been verified. Returns `null` if it names no node. */
export type IdentifyCertificate = (certificate: PeerCertificate) => CertifiedNode | null;

export interface AuthConfig {
  readonly authToken: AuthToken | undefined;
  readonly allowUnauthenticated: boolean;
  readonly identifyCertificate: IdentifyCertificate;
}

/** The node that is expected at the other end. `nodeId` is `null` until it is known. */
export interface ExpectedNode {
  readonly clusterName: string;
  readonly nodeId: NodeId | null;
}

/** Returns the local node's handler for a caller that claims to be `from`, or throws if the caller is rejected. */
export type NodeFor = (from: NodeId | null) => InboundHandler;

export const AUTH_HINT: string =
  'set an authToken on the HttpNetwork and raftService of every node, use certificates that name the nodes, or set allowUnauthenticated';

/** Matches one `type:name` pair. Node.js quotes names with special characters, which our names never contain. */
const ALT_NAME = /([^:,"]+):("(?:[^"\\]|\\.)*"|[^,"]*)(?:, |$)/gy;

/** The default `IdentifyCertificate`: reads the alternative name `URI:zlayer-consensus:/CLUSTER/NODE`. */
export function identifyByAltName({ subjectaltname = '' }: PeerCertificate): CertifiedNode | null {
  for (const [, kind, name = ''] of subjectaltname.matchAll(ALT_NAME)) {
    const [, clusterName, nodeId] = /^zlayer-consensus:\/([\w.!~*'()%-]+)\/([1-9]\d{0,15})$/.exec(name) ?? [];
    if (kind === 'URI' && clusterName !== undefined) {
      return { clusterName: decodeURIComponent(clusterName), nodeId: Number(nodeId) };
    }
  }
  return null;
}

/**
 * Authenticates the server, before anything is sent to it.
 * @throws UnauthenticatedError, or PeerRefusedError if its certificate names another node or cluster
 */
export function authenticateServer(socket: Duplex, config: AuthConfig, expected: ExpectedNode): void {
  const certified = certifiedNode(socket, config);
  requireMatch(certified, expected);
  if (certified === null && needsCertificate(config) && !isLocal(socket)) {
    throw unauthenticated('a server on another machine', socket);
  }
}

/**
 * Authenticates the caller, before any other part of the request is processed.
 * @returns The node that the caller's certificate names, or `null`. It is compared with the claimed node ID later.
 * @throws UnauthenticatedError, or HttpRejection if the `authToken` function fails
 */
export function authenticateCaller({ socket, headers }: IncomingMessage, config: AuthConfig): CertifiedNode | null {
  if (config.authToken !== undefined && !hasValidToken(headers.authorization, config.authToken)) {
    throw new UnauthenticatedError('the bearer token is missing or wrong');
  }
  const certified = certifiedNode(socket, config);
  // A proxy on this machine may forward requests from other machines.
  const isForwarded = ['forwarded', 'x-forwarded-for', 'via'].some((name) => headers[name] !== undefined);
  if (certified === null && needsCertificate(config) && (isForwarded || !isLocal(socket))) {
    throw unauthenticated('a caller on another machine', socket);
  }
  return certified;
}

function hasValidToken(authorization: string | undefined, authToken: AuthToken): boolean {
  try {
    return isAuthorized(authorization, authToken);
  } catch (error) {
    throw new HttpRejection('unauthenticated', new Error(`the authToken function failed: ${String(error)}`), 503);
  }
}

/** Checks that a certificate, if there is one, was issued to the expected cluster and node. */
export function requireMatch(certified: CertifiedNode | null, { clusterName, nodeId }: ExpectedNode): void {
  if (certified === null) {
    return;
  }
  const issued = `the certificate was issued to node ${certified.nodeId} of the cluster "${certified.clusterName}"`;
  if (certified.clusterName !== clusterName) {
    throw new PeerRefusedError('cluster', `${issued}, but this cluster is "${clusterName}"`);
  }
  if (nodeId !== null && certified.nodeId !== nodeId) {
    throw new PeerRefusedError('node', `${issued}, not to node ${nodeId}`);
  }
}

function unauthenticated(what: string, socket: Duplex): UnauthenticatedError {
  const { authorizationError } = socket as Partial<TLSSocket>;
  const why = authorizationError === undefined || authorizationError === null ? '' : ` (${authorizationError})`;
  return new UnauthenticatedError(`cannot authenticate ${what}${why}: ${AUTH_HINT}`);
}

/** True if a remote peer needs a certificate, because there is no token and `allowUnauthenticated` is not set. */
function needsCertificate({ authToken, allowUnauthenticated }: AuthConfig): boolean {
  return authToken === undefined && !allowUnauthenticated;
}

/** Returns the node that the peer's verified certificate names, or `null` if there is no such certificate. */
function certifiedNode(socket: Duplex, { identifyCertificate }: AuthConfig): CertifiedNode | null {
  // Plain sockets do not have these properties.
  const { authorized, isSessionReused } = socket as Partial<TLSSocket>;
  // A resumed session does not count: its certificate may have expired since it was verified.
  const isVerified = authorized === true && isSessionReused?.call(socket) === false;
  return isVerified ? identifyCertificate((socket as TLSSocket).getPeerCertificate()) : null;
}

/** True for a loopback connection. */
function isLocal(socket: Duplex): boolean {
  const { remoteAddress = '' } = socket as { readonly remoteAddress?: string };
  return remoteAddress === '::1' || /^(::ffff:)?127\./.test(remoteAddress);
}

/**
 * The shared secret of a cluster. With a list, the first token is sent and all are accepted, so that tokens can be
 * rotated without downtime. A function is called on every use, for tokens that change while the node is running.
 */
export type AuthToken = string | readonly string[] | (() => string | readonly string[]);

const SCHEME = 'Bearer ';

/** Header values must be visible ASCII. Checking this at startup is better than failing on the first request. */
const TOKEN = /^[\x21-\x7e]+$/;

/** Validates `authToken`. An explicit `undefined` is an error, because it usually comes from an unset variable. */
export function tokenProblems(options: { readonly authToken?: AuthToken }): ConfigProblem[] {
  if (!('authToken' in options) || typeof options.authToken === 'function') {
    return [];
  }
  // Plain JavaScript callers can pass any type.
  const authToken: unknown = options.authToken;
  const tokens: unknown = typeof authToken === 'string' ? [authToken] : authToken;
  if (!Array.isArray(tokens) || tokens.length === 0) {
    // Do not print an object: it may contain a secret in the wrong form.
    const value = typeof tokens === 'object' ? 'no token' : tokens;
    const rule =
      'must be a token, a list of tokens, or a function that returns either; is the variable set that it comes from?';
    return [{ field: 'authToken', value, rule }];
  }
  const areValid = tokens.every((token) => typeof token === 'string' && TOKEN.test(token));
  const rule = 'must be one or more visible ASCII characters, without spaces';
  return areValid ? [] : [{ field: 'authToken', rule }];
}

/** Returns the `authorization` header to send, if there is a token. */
export function bearerHeaders(authToken: AuthToken | undefined): { readonly authorization?: string } {
  const [token] = tokensOf(authToken);
  return token === undefined ? {} : { authorization: `${SCHEME}${token}` };
}

/** True if the `authorization` header has an accepted token. Propagates errors from an `authToken` function. */
export function isAuthorized(header: string | undefined, authToken: AuthToken): boolean {
  const given = digest(header?.startsWith(SCHEME) === true ? header.slice(SCHEME.length) : '');
  let isAccepted = false;
  for (const token of tokensOf(authToken)) {
    // No early exit, so that the timing does not reveal which token matched.
    isAccepted = timingSafeEqual(digest(token), given) || isAccepted;
  }
  return isAccepted && header !== undefined;
}

/** True if a previously accepted header is no longer valid. An `authToken` function that throws revokes nothing. */
export function isRevoked(header: string | undefined, authToken: AuthToken): boolean {
  try {
    return !isAuthorized(header, authToken);
  } catch {
    return false;
  }
}

function tokensOf(authToken: AuthToken | undefined): readonly string[] {
  const tokens = typeof authToken === 'function' ? authToken() : (authToken ?? []);
  if (typeof tokens !== 'string' && !Array.isArray(tokens)) {
    throw new TypeError('it returned no token');
  }
  return (typeof tokens === 'string' ? [tokens] : tokens).filter((token) => token.length > 0);
}

/** Hashes a token, because `timingSafeEqual` requires inputs of equal length. */
function digest(token: string): Buffer {
  return createHash('sha256').update(token).digest();
}
