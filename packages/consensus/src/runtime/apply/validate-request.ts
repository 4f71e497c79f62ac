/**
 * Calls the application's `validate`. Validation libraries report a failure in many ways besides throwing. An ambiguous
 * result counts as a failure: a wrongly rejected request is noticed at once, and a wrongly accepted one is not.
 */
import { types } from 'node:util';
import { describeValue, InvalidRequestError } from '../../errors.ts';
import { thrownOf } from '../../ports/failed-request.ts';
import type { StateMachine } from '../../ports/state-machine.ts';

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
  if (!result || typeof result === 'string' || typeof result === 'function') {
    throw new TypeError(`validate returned ${describeValue(result)}`);
  }
  const { then, success, ok, valid, _tag: tag, issues, errors, error } = Object(result);
  if (typeof then === 'function') {
    // The promise is discarded, so a later rejection would end the process.
    Promise.resolve(result).catch(() => undefined);
    throw new TypeError('validate returned a promise: it must be synchronous');
  }
  const list = Array.isArray(result) && !Array.isArray(request) ? result : undefined;
  const reason: unknown = [issues, errors, error, list].find((found) =>
    Array.isArray(found) ? found.length > 0 : found,
  );
  // The tags are those of `Either` and `Exit` in Effect and io-ts.
  if (reason !== undefined || [success, ok, valid].includes(false) || tag === 'Left' || tag === 'Failure') {
    throw isError(reason) ? reason : new TypeError(`validate returned a failure${describeReason(reason)}`);
  }
}

function isError(value: unknown): boolean {
  return value instanceof Error || types.isNativeError(value);
}

function describeReason(reason: unknown): string {
  const messages = [reason ?? []].flat().map((one: unknown) => Object(one).message ?? describeValue(one));
  return messages.length === 0 ? '' : `: ${messages.join('; ')}`;
}
