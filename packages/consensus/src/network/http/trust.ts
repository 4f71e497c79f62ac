/**
 * Decides who may talk to whom. Something must prove who is at the other end: a token, or a certificate that names the node it
 * was made for. Without either, nodes talk within their own machine only.
 */
import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import type { PeerCertificate, TLSSocket } from 'node:tls';
import { PeerRefusedError, UnauthenticatedError } from '../../base/errors.ts';
import type { NodeId } from '../../core/ids.ts';
import type { InboundHandler } from '../../ports/network.ts';
import { type AuthToken, isAuthorized } from './bearer-token.ts';
import { HttpRefusal } from './rejection.ts';

/** Whom a certificate was made for. */
export interface CertifiedNode {
  /** As in the configuration of the node. */
  readonly clusterName: string;
  readonly nodeId: NodeId;
}

/** Reads that from a certificate whose chain was verified; `null` when it names no node. */
export type IdentifyCertificate = (certificate: PeerCertificate) => CertifiedNode | null;

export interface TrustConfig {
  readonly authToken: AuthToken | undefined;
  readonly allowUnauthenticated: boolean;
  readonly identifyCertificate: IdentifyCertificate;
}

/** The node that should be at the other end; `nodeId` is `null` while nobody knows. */
export interface ExpectedNode {
  readonly clusterName: string;
  readonly nodeId: NodeId | null;
}

/** Gives the node to a caller that speaks for `from`, or throws why it may not have it. */
export type NodeFor = (from: NodeId | null) => InboundHandler;

export const TRUST_CURE: string =
  'give an authToken to HttpNetwork and raftService of all nodes, or certificates that name them, or allowUnauthenticated';

/** Matches a kind and a name. Node.js quotes names that hold more than that, and one of ours never does. */
const ALT_NAME = /([^:,"]+):("(?:[^"\\]|\\.)*"|[^,"]*)(?:, |$)/gy;

/** By default the certificate has the alternative name `URI:zlayer-consensus:/CLUSTER/NODE`. */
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
 * Checks who was called, before anything is sent.
 * @throws UnauthenticatedError, or PeerRefusedError when a certificate names somebody else
 */
export function requireCallee(socket: Duplex, config: TrustConfig, expected: ExpectedNode): void {
  const certified = certifiedNode(socket, config);
  requireMatch(certified, expected);
  if (certified === null && isOpen(config) && !isLocal(socket)) {
    throw unproved('who answers on another machine', socket);
  }
}

/**
 * Checks who calls, before anything else of a request is looked at.
 * @returns the node that the caller's certificate names; `null` without one. Whom it may speak for is checked later.
 * @throws UnauthenticatedError, or HttpRefusal while nobody knows which tokens are good
 */
export function requireCaller({ socket, headers }: IncomingMessage, config: TrustConfig): CertifiedNode | null {
  if (config.authToken !== undefined && !hasGoodToken(headers.authorization, config.authToken)) {
    throw new UnauthenticatedError('the bearer token is missing or wrong');
  }
  const certified = certifiedNode(socket, config);
  // A proxy on this machine speaks for others.
  const isForwarded = ['forwarded', 'x-forwarded-for', 'via'].some((name) => headers[name] !== undefined);
  if (certified === null && isOpen(config) && (isForwarded || !isLocal(socket))) {
    throw unproved('who calls from another machine', socket);
  }
  return certified;
}

function hasGoodToken(authorization: string | undefined, authToken: AuthToken): boolean {
  try {
    return isAuthorized(authorization, authToken);
  } catch (error) {
    throw new HttpRefusal('unauthenticated', new Error(`the function authToken failed: ${String(error)}`), 503);
  }
}

/** A certificate speaks for the node that it names, and for no other. */
export function requireMatch(certified: CertifiedNode | null, { clusterName, nodeId }: ExpectedNode): void {
  if (certified === null) {
    return;
  }
  const made = `the certificate was made for node ${certified.nodeId} of the cluster "${certified.clusterName}"`;
  if (certified.clusterName !== clusterName) {
    throw new PeerRefusedError('cluster', `${made}, and this is "${clusterName}"`);
  }
  if (nodeId !== null && certified.nodeId !== nodeId) {
    throw new PeerRefusedError('node', `${made}, not for node ${nodeId}`);
  }
}

function unproved(what: string, socket: Duplex): UnauthenticatedError {
  const { authorizationError } = socket as Partial<TLSSocket>;
  const why = authorizationError === undefined || authorizationError === null ? '' : ` (${authorizationError})`;
  return new UnauthenticatedError(`nothing proves ${what}${why}: ${TRUST_CURE}`);
}

/** Is there no token that everybody must show? */
function isOpen({ authToken, allowUnauthenticated }: TrustConfig): boolean {
  return authToken === undefined && !allowUnauthenticated;
}

/** Returns the node that a proved certificate at the other end names; `null` if there is none, or it names none. */
function certifiedNode(socket: Duplex, { identifyCertificate }: TrustConfig): CertifiedNode | null {
  // Plain sockets have none of this.
  const { authorized, isSessionReused } = socket as Partial<TLSSocket>;
  // What was proved when a resumed session began may have expired since.
  const isProved = authorized === true && isSessionReused?.call(socket) === false;
  return isProved ? identifyCertificate((socket as TLSSocket).getPeerCertificate()) : null;
}

/** Does the connection stay on this machine? */
function isLocal(socket: Duplex): boolean {
  const { remoteAddress = '' } = socket as { readonly remoteAddress?: string };
  return remoteAddress === '::1' || /^(::ffff:)?127\./.test(remoteAddress);
}
