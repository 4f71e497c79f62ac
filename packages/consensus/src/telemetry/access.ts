/** Determines whether an HTTP caller may read a node's status, or also change the cluster. */
import type { IncomingMessage } from 'node:http';
import { isIP } from 'node:net';
import { UnauthenticatedError } from '../base/errors.ts';
import {
  type AuthConfig,
  type AuthToken,
  authenticateCaller,
  isAuthorized,
  requireMatch,
} from '../network/http/auth.ts';
import { HttpRejection } from '../network/http/rejection.ts';

/** `act` includes `read`. */
export type Access = 'none' | 'read' | 'act';

export interface AccessConfig extends AuthConfig {
  readonly readToken: AuthToken | undefined;
  readonly clusterName: string | null;
}

/** Returns the access that the request's credential grants. A certificate of another cluster grants none. */
export function accessOf(request: IncomingMessage, config: AccessConfig): Access {
  try {
    const { authorization } = request.headers;
    if (config.readToken !== undefined && isAuthorized(authorization, config.readToken)) {
      return 'read';
    }
    const certified = authenticateCaller(request, config);
    if (config.clusterName !== null) {
      requireMatch(certified, { clusterName: config.clusterName, nodeId: null });
    }
    if (config.authToken !== undefined || certified !== null) {
      return 'act';
    }
    return config.allowUnauthenticated || isNamedLocally(request) ? 'read' : 'none';
  } catch {
    return 'none';
  }
}

/**
 * Protects against DNS rebinding: a web page can point its own host name at this machine and then read everything that
 * is served without a credential. Such a request cannot have `localhost` or an IP address as its `Host`.
 */
function isNamedLocally({ headers: { host = '' } }: IncomingMessage): boolean {
  const name = host.replace(/:\d+$/, '').replace(/^\[(.*)\]$/, '$1');
  return name === 'localhost' || isIP(name) !== 0;
}

/** Throws with status 401 without a valid credential, and 403 if the credential is read-only. */
export function requireAccess(access: Access, needed: 'read' | 'act'): void {
  if (access === 'none') {
    throw new HttpRejection('unauthenticated', new UnauthenticatedError('the credential is missing or wrong'));
  }
  if (needed === 'act' && access !== 'act') {
    const hint = 'changes require the authToken of the cluster; without it, or with the readToken, access is read-only';
    throw new HttpRejection('unauthenticated', new UnauthenticatedError(hint), 403);
  }
}
