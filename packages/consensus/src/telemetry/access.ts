/** The rights to look at a node, and to change the cluster through it. */
import type { IncomingMessage } from 'node:http';
import { isIP } from 'node:net';
import { UnauthenticatedError } from '../base/errors.ts';
import { type AuthToken, isAuthorized } from '../network/http/bearer-token.ts';
import { HttpRefusal } from '../network/http/rejection.ts';
import { requireCaller, requireMatch, type TrustConfig } from '../network/http/trust.ts';

/** `act` includes `read`. */
export type Access = 'none' | 'read' | 'act';

export interface AccessConfig extends TrustConfig {
  readonly readToken: AuthToken | undefined;
  readonly clusterName: string | null;
}

/** What a caller proved. A certificate of another cluster proves nothing here. */
export function accessOf(request: IncomingMessage, config: AccessConfig): Access {
  try {
    const { authorization } = request.headers;
    if (config.readToken !== undefined && isAuthorized(authorization, config.readToken)) {
      return 'read';
    }
    const certified = requireCaller(request, config);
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
 * A page from elsewhere can have its own name lead to this machine, and then read whatever is served here without a
 * credential. It can't have a name that is none of its own.
 */
function isNamedLocally({ headers: { host = '' } }: IncomingMessage): boolean {
  const name = host.replace(/:\d+$/, '').replace(/^\[(.*)\]$/, '$1');
  return name === 'localhost' || isIP(name) !== 0;
}

/** @throws HttpRefusal */
export function requireAccess(access: Access, needed: 'read' | 'act'): void {
  if (access === 'none') {
    throw new HttpRefusal('unauthenticated', new UnauthenticatedError('the credential is missing or wrong'));
  }
  if (needed === 'act' && access !== 'act') {
    const cure = 'give the nodes an authToken, and send that: without one, and with the readToken, one can only look';
    throw new HttpRefusal('unauthenticated', new UnauthenticatedError(cure), 403);
  }
}
