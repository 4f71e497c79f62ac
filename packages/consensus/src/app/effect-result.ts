/** Recognizes the return values of an effect that mean a failure. */

import { isRejection } from './result.ts';

/** @throws Error if `result` is the result of `reject`, or a `Response` with a status of 400 or more */
export function checkEffectResult(result: unknown): void {
  if (isRejection(result)) {
    throw new Error(`the effect returned reject({ code: '${result.error.code}' })`);
  }
  if (isResponse(result) && result.status >= 400) {
    // An unread body keeps its connection open. Cancelling fails if the effect has read the body, which is harmless.
    result.body?.cancel?.().catch(() => undefined);
    throw new Error(`the effect returned a Response with status ${result.status}; return nothing to accept a status`);
  }
}

/** Unlike `instanceof`, the tag also matches the class of another realm, or of a package such as undici. */
function isResponse(value: unknown): value is Response {
  return Object.prototype.toString.call(value) === '[object Response]';
}
