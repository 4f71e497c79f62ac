/**
 * Calls the application's `validate`. Validation libraries report a failure in many ways besides throwing. Every result
 * that is not a known success is a failure: a wrongly rejected request is noticed at once, and a wrongly accepted one is not.
 */
import { isDeepStrictEqual, types } from 'node:util';
import { describeValue, InvalidRequestError } from '../base/errors.ts';
import { thrownOf } from '../ports/apply-function.ts';
import type { StateMachine } from '../ports/state-machine.ts';

const PARSER_HINT = 'if a parser adds defaults or converts values, use a block body that returns nothing';

/** @throws InvalidRequestError if `validate` throws or returns a failure */
export function validateRequest(validator: Pick<StateMachine<unknown, unknown>, 'validate'>, request: unknown): void {
  try {
    throwIfFailure(validator.validate?.(request), request);
  } catch (error) {
    throw new InvalidRequestError(thrownOf(error));
  }
}

function throwIfFailure(result: unknown, request: unknown): void {
  // A parser returns the request that it accepts.
  if (result === undefined || (result === request && result !== false)) {
    return;
  }
  if (isError(result)) {
    throw result;
  }
  if (!result) {
    throw new TypeError(`validate returned ${describeValue(result)}`);
  }
  const { then, success, ok, valid, issues, errors, error } = Object(result);
  if (typeof then === 'function') {
    // The promise is discarded, so a later rejection would end the process.
    Promise.resolve(result).catch(() => undefined);
    throw new TypeError('validate returned a promise: it must be synchronous');
  }
  const flags = [success, ok, valid];
  if (!flags.includes(false) && isCopyOf(result, request)) {
    return;
  }
  const reason: unknown = [issues, errors, error].find((found) => (Array.isArray(found) ? found.length > 0 : found));
  if (reason !== undefined || flags.includes(false)) {
    throw isError(reason) ? reason : new TypeError(`validate returned a failure${describeReason(reason)}`);
  }
  if (result !== true && !flags.includes(true)) {
    const shown = Array.isArray(result) ? describeReason(result) : `: ${describeValue(result)}`;
    throw new TypeError(`validate returned neither a success nor the request${shown} (${PARSER_HINT})`);
  }
}

/** Whether `result` equals `request`, except for properties that it omits, as parsers do with unknown keys. */
function isCopyOf(result: unknown, request: unknown): boolean {
  if (Array.isArray(result) && Array.isArray(request)) {
    return result.length === request.length && result.every((item, index) => isCopyOf(item, request[index]));
  }
  if (isPlainObject(result) && isPlainObject(request)) {
    return Object.entries(result).every(([key, value]) => isCopyOf(value, request[key]));
  }
  return isDeepStrictEqual(result, request);
}

function isPlainObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && [Object.prototype, null].includes(Object.getPrototypeOf(value));
}

function isError(value: unknown): boolean {
  return value instanceof Error || types.isNativeError(value);
}

function describeReason(reason: unknown): string {
  const messages = [reason ?? []].flat().map((one: unknown) => Object(one).message ?? describeValue(one));
  return messages.length === 0 ? '' : `: ${messages.join('; ')}`;
}
