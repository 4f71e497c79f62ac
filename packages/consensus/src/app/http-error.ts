/** The body of an HTTP response for an error. */

import { ConsensusError } from '../base/errors.ts';
import { httpStatus } from './http-status.ts';

/** The result type of `httpError`. It has the shape of a command's rejection. */
export interface HttpError {
  /** Always `false`. */
  readonly ok: false;
  /** The `code`, and any further fields. */
  readonly error: { readonly code: string; readonly [field: string]: unknown };
}

/**
 * Returns what an HTTP caller may see of anything that a call has thrown. Send it with the status from `httpStatus`, and
 * log the error itself if that status is 500.
 *
 * | thrown | `error` |
 * |---|---|
 * | the error of a query that has returned `reject` | that business error, with its own `code` |
 * | another `INVALID_REQUEST` | the `code`, a `message`, and the `issues` of a schema |
 * | a write that a table has refused | the code `DUPLICATE_KEY`, `INVALID_KEY` or `TOO_MANY_CHANGES` |
 * | another `ConsensusError` | its `code` and `retry`, because its message is for operators |
 * | another error with a status below 500, as web frameworks throw them | its `code` and `message` |
 * | anything else | the code `INTERNAL` |
 *
 * @example
 * ```ts
 * httpError(new Error('a bug')); // { ok: false, error: { code: 'INTERNAL' } }
 * ```
 */
export function httpError(thrown: unknown): HttpError {
  return { ok: false, error: publicPartOf(thrown) };
}

function publicPartOf(thrown: unknown): HttpError['error'] {
  const isCallersFault = httpStatus(thrown) < 500;
  if (!ConsensusError.is(thrown)) {
    const { code, message } = Object(thrown);
    return isCallersFault
      ? { code: typeof code === 'string' ? code : 'INVALID_REQUEST', message }
      : { code: 'INTERNAL' };
  }
  if (thrown.code === 'INVALID_REQUEST') {
    const { message, fields } = thrown.thrown;
    const { issues } = fields;
    return thrown.rejection ?? { code: thrown.code, message, ...(issues !== undefined && { issues }) };
  }
  if (thrown.code === 'APPLY_FAILED' && isCallersFault) {
    return { code: String(thrown.thrown.fields['code']) };
  }
  return { code: thrown.code, retry: thrown.retry };
}
