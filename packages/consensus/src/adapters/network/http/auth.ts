/**
 * Reads the node's identity from a certificate, and authenticates the server to which a node connects. Without a token
 * or a certificate that names a node, only loopback connections are allowed, unless `allowUnauthenticated` is set.
 * `callers.ts` authenticates incoming connections.
 */
import type { Duplex } from 'node:stream';
import type { PeerCertificate, TLSSocket } from 'node:tls';
import { PeerRefusedError, UnauthenticatedError } from '../../../base/errors.ts';
import type { InboundHandler } from '../../../base/ports/network.ts';
import type { NodeId } from '../../../core/ids.ts';
import { verifiedCertificate } from './tls.ts';
import type { AuthToken } from './tokens.ts';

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
  'set an authToken on every node (in startNode, or in HttpNetwork and raftService), use certificates that name the nodes, or set allowUnauthenticated (on one machine: allowUnauthenticatedLoopback)';

/** Matches one `type:name` pair. Node.js quotes names with special characters, which our names never contain. */
const ALT_NAME = /([^:,"]+):("(?:[^"\\]|\\.)*"|[^,"]*)(?:, |$)/gy;

/** Returns the alternative names of a certificate, with their kinds, such as `DNS` or `URI`. */
export function altNamesOf({ subjectaltname = '' }: PeerCertificate): readonly Record<'kind' | 'name', string>[] {
  return [...subjectaltname.matchAll(ALT_NAME)].map(([, kind = '', name = '']) => ({ kind, name }));
}

/** The default `IdentifyCertificate`: reads the alternative name `URI:zlayer-consensus:/CLUSTER/NODE`. */
export function identifyByAltName(certificate: PeerCertificate): CertifiedNode | null {
  for (const { kind, name } of altNamesOf(certificate)) {
    const [, clusterName, nodeId] = /^zlayer-consensus:\/([\w.!~*'()%-]+)\/([1-9]\d{0,15})$/.exec(name) ?? [];
    if (kind === 'URI' && clusterName !== undefined) {
      return { clusterName: decodeURIComponent(clusterName), nodeId: Number(nodeId) };
    }
  }
  return null;
}

/**
 * Authenticates the server, before anything is sent to it. With a token, `proof-client.ts` completes that.
 * @throws UnauthenticatedError, or PeerRefusedError if its certificate names another node or cluster
 * @throws Error (`ECONNRESET`) if the connection is already lost
 */
export function authenticateServer(socket: Duplex, config: AuthConfig, expected: ExpectedNode): void {
  const certificate = verifiedCertificate(socket);
  const certified = certificate === null ? null : config.identifyCertificate(certificate);
  const problem = foreignClusterProblem(certified, expected.clusterName);
  if (problem !== null) {
    throw new PeerRefusedError('cluster', problem);
  }
  requireNode(certified, expected.nodeId);
  const lacksRequiredCertificate = certified === null && needsCertificate(config) && !isLocal(socket);
  if (lacksRequiredCertificate) {
    // A socket that was reset just after it connected has no address. Report the reset instead of an authentication
    // failure, because the server may be on this machine and need no certificate.
    throw addressOf(socket) === undefined
      ? Object.assign(new Error('the connection was reset'), { code: 'ECONNRESET' })
      : unauthenticated('a server on another machine', socket);
  }
}

/** Returns the reason to reject a certificate that names a node of another cluster, or `null`. */
export function foreignClusterProblem(certified: CertifiedNode | null, clusterName: string): string | null {
  return certified === null || certified.clusterName === clusterName
    ? null
    : `${describeHolder(certified)}, but this cluster is "${clusterName}"`;
}

/** @throws PeerRefusedError if a certificate names a node other than the expected one */
export function requireNode(certified: CertifiedNode | null, nodeId: NodeId | null): void {
  if (certified !== null && nodeId !== null && certified.nodeId !== nodeId) {
    throw new PeerRefusedError('node', `${describeHolder(certified)}, not to node ${nodeId}`);
  }
}

function describeHolder({ nodeId, clusterName }: CertifiedNode): string {
  return `the certificate was issued to node ${nodeId} of the cluster "${clusterName}"`;
}

export function unauthenticated(what: string, socket: Duplex): UnauthenticatedError {
  const { authorizationError } = socket as Partial<TLSSocket>;
  const why = authorizationError === undefined || authorizationError === null ? '' : ` (${authorizationError})`;
  return new UnauthenticatedError(`cannot authenticate ${what}${why}: ${AUTH_HINT}`);
}

/** True if a remote peer needs a certificate, because there is no token and `allowUnauthenticated` is not set. */
function needsCertificate({ authToken, allowUnauthenticated }: AuthConfig): boolean {
  return authToken === undefined && !allowUnauthenticated;
}

/** True for a loopback connection. */
export function isLocal(socket: Duplex): boolean {
  const remoteAddress = addressOf(socket) ?? '';
  return remoteAddress === '::1' || /^(::ffff:)?127\./.test(remoteAddress);
}

function addressOf(socket: Duplex): string | undefined {
  return (socket as { readonly remoteAddress?: string }).remoteAddress;
}
