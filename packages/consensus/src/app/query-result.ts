/** Turns the rejection that a query returns into the error of its call or watch. */

import { InvalidRequestError } from '../base/errors.ts';
import { copyOfResult } from '../data/copy-data.ts';
import { isRejection } from './result.ts';

/**
 * Returns what a query's `run` has returned.
 * @throws InvalidRequestError with a copy of the reason, which may be part of the state, if it has returned `reject`
 */
export function resultOfQuery(returned: unknown, query: string): unknown {
  if (!isRejection(returned)) {
    return returned;
  }
  const rejection = copyOfResult(returned.error);
  const code = rejection.code.slice(0, 256).toWellFormed();
  const message = `the query '${query}' has rejected the call: ${code}`;
  throw new InvalidRequestError({ name: 'Rejection', message, fields: { code } }, rejection);
}
