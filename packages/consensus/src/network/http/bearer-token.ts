/** Sends the secret that nodes share, and compares it without telling how much of it was right. */
import { createHash, timingSafeEqual } from 'node:crypto';
import type { ConfigProblem } from '../../base/errors.ts';

/**
 * One token; several, of which the first is sent and all are accepted, to change tokens without a stop; or a function
 * that returns either at each use, for tokens that change while the node runs.
 */
export type AuthToken = string | readonly string[] | (() => string | readonly string[]);

const SCHEME = 'Bearer ';

/** Header values are visible ASCII: another one would fail at the first request, and not at the start (BUG-26). */
const TOKEN = /^[\x21-\x7e]+$/;

/** An option that is there but `undefined` is one that was forgotten, such as a variable that is not set. */
export function tokenProblems(options: { readonly authToken?: AuthToken }): ConfigProblem[] {
  if (!('authToken' in options) || typeof options.authToken === 'function') {
    return [];
  }
  // Users of plain JavaScript pass anything.
  const authToken: unknown = options.authToken;
  const tokens: unknown = typeof authToken === 'string' ? [authToken] : authToken;
  if (!Array.isArray(tokens) || tokens.length === 0) {
    // What is there may be a secret in the wrong form.
    const value = typeof tokens === 'object' ? 'no token' : tokens;
    const rule = 'must be a token, several, or a function that returns them; is the variable set that it comes from?';
    return [{ field: 'authToken', value, rule }];
  }
  const areGood = tokens.every((token) => typeof token === 'string' && TOKEN.test(token));
  const rule = 'must be one or more visible ASCII characters, without spaces';
  return areGood ? [] : [{ field: 'authToken', rule }];
}

/** Returns the `authorization` header to send, if there is a token. */
export function bearerHeaders(authToken: AuthToken | undefined): { readonly authorization?: string } {
  const [token] = tokensOf(authToken);
  return token === undefined ? {} : { authorization: `${SCHEME}${token}` };
}

/** Whether an `authorization` header carries an accepted token. Throws what the function `authToken` throws. */
export function isAuthorized(header: string | undefined, authToken: AuthToken): boolean {
  const given = digest(header?.startsWith(SCHEME) === true ? header.slice(SCHEME.length) : '');
  let isAccepted = false;
  for (const token of tokensOf(authToken)) {
    // There is no early exit: how long it takes must not tell which token matched.
    isAccepted = timingSafeEqual(digest(token), given) || isAccepted;
  }
  return isAccepted && header !== undefined;
}

/** Whether a header that was accepted once is not any more. A function `authToken` that throws revokes nothing. */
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

/** It has the same length for all tokens, as the comparison needs. */
function digest(token: string): Buffer {
  return createHash('sha256').update(token).digest();
}
