/** Reports a token file that a start would refuse in the log, and as a health warning. */

import type { AccessOptions } from '../adapters/network/http/callers.ts';
import { CREDENTIAL_CHECK_MS } from '../adapters/network/http/tls.ts';
import { tokenFileProblem, watchAuthToken } from '../adapters/network/http/tokens.ts';
import { backgroundTimers } from '../base/system/system-ports.ts';
import type { NodeHandle } from '../node/handles/node-handle.ts';

type TokenOptions = Pick<AccessOptions, 'authToken' | 'credentials'>;

/** Reads the token files once per second, until the node stops. */
export function watchTokenFiles({ env, health }: NodeHandle, { authToken, credentials }: TokenOptions): void {
  if (typeof authToken !== 'object' && credentials === undefined) {
    return;
  }
  watchAuthToken(authToken);
  let loggedMessage: string | null = null;
  const check = (): void => {
    if (env.stopSignal.aborted) {
      return;
    }
    const tokens = [['authToken', authToken] as const, ...tokensOf(credentials)];
    const problems = tokens.flatMap(([field, token]) => tokenFileProblem(field, token) ?? []);
    const message = `a restart would fail until the token files are corrected: ${problems.join('; ')}`;
    if (problems.length === 0) {
      loggedMessage = null;
      health.withdraw('TOKEN_FILE_INVALID');
    } else if (message !== loggedMessage) {
      loggedMessage = message;
      health.state('TOKEN_FILE_INVALID', message);
      env.logger.warn({ nodeId: env.nodeId }, message);
    }
    backgroundTimers.setTimer(CREDENTIAL_CHECK_MS, check);
  };
  backgroundTimers.setTimer(CREDENTIAL_CHECK_MS, check);
}

function tokensOf(credentials: TokenOptions['credentials']): readonly (readonly [field: string, token: unknown])[] {
  try {
    const current = typeof credentials === 'function' ? credentials() : credentials;
    return Object.entries(current ?? {}).map(([name, given]) => [`credentials.${name}.token`, given?.token]);
  } catch {
    // The listeners report a function that fails.
    return [];
  }
}
