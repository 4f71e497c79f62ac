/** The HTTP status for a result or an error. */

import { ConsensusError, ERROR_CODES, type ErrorCode, type ThrownError } from '../base/errors.ts';
import { isError } from '../base/realm.ts';

/**
 * The result type of `httpStatus`. It lists the registered status codes, because frameworks such as Hono accept only
 * those. At run time, an application's own `status` is returned even if it is not in the list.
 */
// biome-ignore format: a table
export type HttpStatus =
  | 200
  | 400 | 401 | 402 | 403 | 404 | 405 | 406 | 407 | 408 | 409 | 410 | 411 | 412 | 413 | 414 | 415 | 416 | 417 | 418
  | 421 | 422 | 423 | 424 | 425 | 426 | 428 | 429 | 431 | 451
  | 500 | 501 | 502 | 503 | 504 | 505 | 506 | 507 | 508 | 510 | 511;

/**
 * The HTTP status for each error code. For a code that is not listed, the error's own `status` applies if it has one.
 * Otherwise the status is 503 if a retry is safe, and 500 if not.
 */
const STATUSES: { readonly [Code in ErrorCode]?: HttpStatus } = {
  INVALID_REQUEST: 400,
  SERIALIZATION: 400,
  // The refused credential is that of this process, not that of its HTTP caller.
  UNAUTHENTICATED: 500,
  PERMISSION_DENIED: 403,
  MEMBERSHIP: 409,
  CHANGE_IN_PROGRESS: 409,
  ALREADY_INITIALIZED: 409,
  PAYLOAD_TOO_LARGE: 413,
  NO_CLUSTER: 503,
  INDETERMINATE: 504,
  NO_SPACE: 507,
};

/** The `code` and the `status` of each `RangeError` with which LMDB refuses a command's write. */
const REFUSALS: ReadonlyMap<unknown, HttpStatus> = new Map([
  ['INVALID_KEY', 400],
  ['TOO_MANY_CHANGES', 413],
]);

/**
 * Returns the HTTP status for the result of a command, or for anything that a call has thrown.
 *
 * | outcome | status |
 * |---|---|
 * | `{ ok: true }` | 200 |
 * | a business error, or `{ ok: false }` with one | its `status`, by default 422 |
 * | the error of a query that has returned `reject` | the `status` of that business error, by default 422 |
 * | the `APPLY_FAILED` of a command whose write a table has refused | 400 for a key that cannot be stored, 409 for a duplicate, 413 for too many changes |
 * | another `ConsensusError` | 4xx for a bad request; 503 or 507 if a retry is safe; 504 for `INDETERMINATE`; else 500 |
 * | `UNAUTHENTICATED` | 500, because the cluster has refused this process's credential, not that of its HTTP caller |
 * | an error of Drizzle or Prisma that wraps a `ConsensusError` | that of the wrapped error |
 * | any other error | its `status` or `statusCode`, as web frameworks set them, by default 500 |
 *
 * @example
 * ```ts
 * httpStatus({ ok: true, value: 1 }); // 200
 * httpStatus({ ok: false, error: { code: 'TAKEN', status: 409 } }); // 409
 * httpStatus(new Error('a bug')); // 500
 * ```
 *
 * @param outcome - The result of a command, or an error. The result of a query is the application's own value, and has
 * no status.
 */
export function httpStatus(outcome: unknown): HttpStatus {
  if (ConsensusError.is(outcome)) {
    const refusal = outcome.code === 'APPLY_FAILED' ? statusOfRefusal(outcome.thrown) : undefined;
    if (refusal !== undefined) {
      return refusal;
    }
    const rejection = outcome.code === 'INVALID_REQUEST' ? outcome.rejection : null;
    return rejection ? httpStatus(rejection) : statusOf(outcome);
  }
  const { ok, error, code, status, statusCode } = Object(outcome);
  const isData = !isError(outcome);
  if (isData && typeof ok === 'boolean' && code === undefined) {
    return ok ? 200 : httpStatus(error);
  }
  const stated = [status, statusCode].find(isErrorStatus);
  if (stated !== undefined) {
    return stated;
  }
  if (isData) {
    return typeof code === 'string' ? 422 : 500;
  }
  const wrapped = wrappedBy(outcome);
  return wrapped === null ? 500 : statusOf(wrapped);
}

/**
 * Returns `undefined` for an error of the application. That may have the code of a refusal with another meaning, such as
 * `INVALID_KEY` for a signing key, and is then a bug that must not be blamed on the caller.
 */
function statusOfRefusal({ name, fields }: ThrownError): HttpStatus | undefined {
  if (fields['code'] === 'DUPLICATE_KEY') {
    return 409;
  }
  const status = REFUSALS.get(fields['code']);
  return name === 'RangeError' && fields['status'] === status ? status : undefined;
}

/** Also accepts a status that has no standard name, such as 499, because the application has chosen it. */
function isErrorStatus(value: unknown): value is HttpStatus {
  return typeof value === 'number' && Number.isInteger(value) && value >= 400 && value <= 599;
}

function isErrorCode(code: unknown): code is keyof typeof ERROR_CODES {
  return typeof code === 'string' && Object.hasOwn(ERROR_CODES, code);
}

type Failure = Pick<ConsensusError, 'code' | 'retry'> & { readonly status?: HttpStatus };

function statusOf({ code, retry, status }: Failure): HttpStatus {
  return STATUSES[code] ?? status ?? (retry === 'safe' ? 503 : 500);
}

/**
 * Returns the library's error that a Drizzle or Prisma error wraps, or `null`. Errors that the application has wrapped
 * are not unwrapped. Even if the inner error is safe to retry, the HTTP request may not be, because an earlier call in
 * that request may have succeeded.
 */
function wrappedBy(error: Error): Failure | null {
  const { name, code, cause } = Object(error);
  const isFromDrizzle = 'query' in error && 'params' in error;
  if (isFromDrizzle && ConsensusError.is(cause)) {
    return cause;
  }
  // Prisma keeps only the code and the message of the original error. Check the name too, because a code such as
  // `TIMEOUT` may mean something else in another library's error.
  const isFromPrisma = name === 'PrismaClientKnownRequestError' && isErrorCode(code);
  return isFromPrisma ? { code, retry: ERROR_CODES[code] } : null;
}
