/**
 * Finds the reasons for which the other nodes would refuse this node's certificate. Refusing a renewal that they would
 * accept lets the old certificate expire, so only what is certain counts as a problem.
 */
import type { X509Certificate } from 'node:crypto';
import type { ConnectionOptions, PeerCertificate, SecureContextOptions } from 'node:tls';
import { type CertifiedNode, identifyByAltName } from './auth.ts';
import { SERVER_AUTH_OID } from './callers.ts';
import { parseAddress } from './peer-address.ts';
import { certificatesIn } from './pem.ts';

/** How a node uses its certificate. */
export interface CertificateUse extends CertifiedNode {
  /** The `host:port` at which the other nodes reach this one. */
  readonly address: string;
  /** True if there are other nodes. A node without any presents its certificate only to clients. */
  readonly hasPeers: boolean;
  /**
   * True if the server at `address` presents this certificate, and requires one from its callers. An application that
   * mounts the node in its own server may do neither.
   */
  readonly isServed: boolean;
  readonly hasAuthToken: boolean;
  readonly hasCredentials: boolean;
}

const CLIENT_AUTH_OID = '1.3.6.1.5.5.7.3.2';

/** Returns why the certificate in `options` would be refused at the time `wallMs`, or `null`. */
export function certificateProblem(options: SecureContextOptions, use: CertificateUse, wallMs: number): string | null {
  const [own, ...intermediates] = certificatesIn(options.cert);
  // A certificate in `pfx` cannot be inspected.
  if (own === undefined) {
    return null;
  }
  if (!isValidAt(own, wallMs)) {
    return `it is valid only from ${own.validFrom} to ${own.validTo}`;
  }
  const problem = nameProblem(own, use);
  // With a token, the application's own server need not look at the certificates of its callers.
  const isVerifiedByPeers = use.hasPeers && (use.isServed || !use.hasAuthToken);
  if (problem !== null || !isVerifiedByPeers) {
    return problem;
  }
  return (
    usageProblem(own, use) ?? hostProblem(own, use, options) ?? issuerProblem([own, ...intermediates], options, wallMs)
  );
}

function nameProblem(own: X509Certificate, use: CertificateUse): string | null {
  const { clusterName, nodeId } = use;
  const needed = `URI:zlayer-consensus:/${encodeURIComponent(clusterName)}/${nodeId}`;
  const named = identifyByAltName(asPeerCertificate(own));
  if (named === null) {
    // Without credentials, nodes on one machine accept each other anonymously.
    const mayBeAnonymous = !use.hasCredentials && mayBeLoopback(use.address);
    const needsName = use.hasPeers && !use.hasAuthToken && !mayBeAnonymous;
    return needsName ? `it lacks the alternative name ${needed}` : null;
  }
  const isOwnName = named.clusterName === clusterName && named.nodeId === nodeId;
  const isVerified = use.isServed || !use.hasAuthToken;
  if (isOwnName || !isVerified) {
    return null;
  }
  return `it was issued to node ${named.nodeId} of the cluster "${named.clusterName}", and needs the name ${needed}`;
}

/** Loads `node:tls` first. If `toLegacyObject` loads it, the module permanently lacks `createSecureContext`. */
function asPeerCertificate(certificate: X509Certificate): PeerCertificate {
  process.getBuiltinModule('node:tls');
  return certificate.toLegacyObject();
}

function mayBeLoopback(address: string): boolean {
  return /^(127\.|\[::1\]|([^:]+\.)?localhost:)/i.test(address);
}

/** Despite its name, `keyUsage` holds the extended key usage. A certificate without that extension allows every use. */
function usageProblem({ keyUsage }: X509Certificate, { isServed }: CertificateUse): string | null {
  const needed = isServed ? [SERVER_AUTH_OID, CLIENT_AUTH_OID] : [CLIENT_AUTH_OID];
  const lacksUsage = needed.some((usage) => keyUsage?.includes(usage) === false);
  return lacksUsage ? 'its extended key usage must allow both serverAuth and clientAuth' : null;
}

/** Makes the check that the peers make when they connect, unless the options replace that check. */
function hostProblem(own: X509Certificate, use: CertificateUse, options: ConnectionOptions): string | null {
  const host = parseAddress(use.address)?.host;
  const { servername, checkServerIdentity, rejectUnauthorized } = options;
  const isReplaced = servername !== undefined || checkServerIdentity !== undefined || rejectUnauthorized === false;
  if (!use.isServed || isReplaced || host === undefined) {
    return null;
  }
  const mismatch = process.getBuiltinModule('node:tls').checkServerIdentity(host, asPeerCertificate(own));
  return mismatch === undefined ? null : `it does not name ${host}, the host of this node's address`;
}

/**
 * Follows the issuers from the node's certificate to one of its authorities, which the peers are assumed to share. That
 * says nothing about a self-signed certificate, which each peer may list on its own.
 */
function issuerProblem(
  [own, ...intermediates]: readonly [X509Certificate, ...X509Certificate[]],
  { ca, pfx }: SecureContextOptions,
  wallMs: number,
): string | null {
  // A `pfx` adds authorities that are not visible here.
  if (pfx !== undefined || own.issuer === own.subject) {
    return null;
  }
  const authorities = certificatesIn(ca);
  const isAnchored = (certificate: X509Certificate, unused: readonly X509Certificate[]): boolean => {
    if (authorities.some((authority) => authority.raw.equals(certificate.raw) || isSignedBy(certificate, authority))) {
      return true;
    }
    const issuers = unused.filter((issuer) => isValidAt(issuer, wallMs) && isSignedBy(certificate, issuer));
    const remaining = unused.filter((other) => !issuers.includes(other));
    return issuers.some((issuer) => isAnchored(issuer, remaining));
  };
  if (isAnchored(own, intermediates)) {
    return null;
  }
  return "its issuer is not among this node's authorities: add the issuer to ca, or append a valid intermediate certificate";
}

/** Reads the key only of the real issuer, because `publicKey` throws for an algorithm that the runtime lacks. */
function isSignedBy(certificate: X509Certificate, issuer: X509Certificate): boolean {
  return certificate.checkIssued(issuer) && certificate.verify(issuer.publicKey);
}

function isValidAt({ validFrom, validTo }: X509Certificate, wallMs: number): boolean {
  return wallMs >= Date.parse(validFrom) && wallMs <= Date.parse(validTo);
}
