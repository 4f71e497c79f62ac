/** Recognizes the return values of an effect that mean a failure, and what a failure says about the next attempt. */

import { EffectError } from './effect-error.ts';
import { isRejection } from './result.ts';

/** An attempt that has failed. */
export interface FailedAttempt {
  readonly error: unknown;
  /** True if there must be no further attempt. */
  readonly isFinal?: boolean;
  /** The pause that the effect has chosen. It replaces the backoff. */
  readonly pauseMs?: number | null;
  /** The pause that the receiver has asked for. It can only prolong the backoff, or 0 would use up all attempts at once. */
  readonly minPauseMs?: number | null;
}

/** Returns `null` unless `result` is the result of `reject`, or a `Response` with a status of 400 or more. */
export function failureOfResult(result: unknown, wallMs: number): FailedAttempt | null {
  if (isRejection(result)) {
    return { error: new Error(`the effect returned reject({ code: '${result.error.code}' })`) };
  }
  if (isResponse(result) && result.status >= 400) {
    const message = `the effect returned a Response with status ${result.status}; return nothing to accept a status`;
    return failureOfResponse(result, message, wallMs);
  }
  return null;
}

export function failureOfThrown(error: unknown, wallMs: number): FailedAttempt {
  if (isResponse(error)) {
    return failureOfResponse(error, `the effect threw a Response with status ${error.status}`, wallMs);
  }
  return error instanceof EffectError ? { error, isFinal: error.isFinal, pauseMs: error.retryAfterMs } : { error };
}

function failureOfResponse({ body, headers }: Response, message: string, wallMs: number): FailedAttempt {
  // An unread body keeps its connection open. Cancelling fails if the effect has read the body, which is harmless.
  body?.cancel?.().catch(() => undefined);
  return { error: new Error(message), minPauseMs: retryAfterMsOf(headers, wallMs) };
}

/** Reads `Retry-After` (RFC 9110 §10.2.3). A date is compared with the receiver's own clock, if the response has that. */
function retryAfterMsOf(headers: Headers | undefined, wallMs: number): number | null {
  const value = headers?.get('retry-after') ?? '';
  if (/^\d+(\.\d+)?$/.test(value)) {
    return Number(value) * 1000;
  }
  const atMs = timeOf(value);
  return atMs === null ? null : atMs - (timeOf(headers?.get('date') ?? '') ?? wallMs);
}

/** All three forms of an HTTP date begin with the weekday, and are in GMT, although one of them does not say so. */
function timeOf(date: string): number | null {
  const timeMs = /^[A-Z][a-z]{2}/.test(date) ? Date.parse(date.replace(/( GMT)?$/, ' GMT')) : Number.NaN;
  return Number.isNaN(timeMs) ? null : timeMs;
}

/** Unlike `instanceof`, the tag also matches the class of another realm, or of a package such as undici. */
function isResponse(value: unknown): value is Response {
  return Object.prototype.toString.call(value) === '[object Response]';
}
