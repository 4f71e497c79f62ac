/**
 * Limits how many keys a request may delete in one step, because every node holds all changes of a step in memory at
 * once.
 */
import { CoordinationError } from '../errors.ts';
import type { Request } from './requests.ts';
import { KEY_OVERHEAD_BYTES, RESULT_BYTES_MAX, ResultBudget } from './result-budget.ts';
import { type Span, spanOf } from './rows.ts';
import type { StateReader } from './state.ts';

/** Returns the ranges that a request deletes without a `keysPerStep` limit, and therefore in one step. */
export function unboundedDeletions(request: Request): readonly Span[] {
  if (request.type === 'batch') {
    return request.requests.flatMap(unboundedDeletions);
  }
  // The `keysPerStep` of an operation within a transaction has no effect.
  return 'keysPerStep' in request && request.keysPerStep !== undefined ? [] : deletedRanges(request);
}

function deletedRanges(request: Request): readonly Span[] {
  if (request.type === 'transaction') {
    return [...request.success, ...request.failure].flatMap(deletedRanges);
  }
  return request.type === 'delete' && request.end !== undefined ? [spanOf(request)] : [];
}

/** @throws CoordinationError `TOO_MANY_OPERATIONS` if the keys in the spans need more memory than `RESULT_BYTES_MAX` */
export function checkDeletions(state: StateReader, spans: readonly Span[]): void {
  const budget = new ResultBudget(RESULT_BYTES_MAX);
  for (const span of spans) {
    for (const [key, head] of state.visit(span, state.revision)) {
      budget.spend(head === undefined ? 0 : KEY_OVERHEAD_BYTES + key.length);
      if (budget.isExceeded) {
        const message = 'the request would delete too many keys in one step; use delete with the option prefix';
        throw new CoordinationError('TOO_MANY_OPERATIONS', message);
      }
    }
  }
}
