/**
 * Keeps long reads out of `apply`, where they would block every node. Before a node proposes a large write, it scans
 * the write's ranges and records which keys `apply` can skip. After the write is applied, that node reads the results
 * that `apply` has left out (deferred). Both reads run in steps that yield to the event loop.
 */
import type { Comparison, DeleteRequest, KeyRange, Operation, OperationResponse } from './requests.ts';
import { type Head, isSingleKey, isWithin, keyBytes, overlaps, type Span, sortSpans, spanOf } from './rows.ts';
import { holdsFor } from './run-operation.ts';
import { type Part, readRange } from './run-range.ts';
import type { Cursor, Steps } from './steps.ts';

/** Returns the operation with a `ScannedPart` for each comparison and delete that would visit many keys needlessly. */
export function* withScannedParts(cursor: Cursor, operation: Operation, revision: number): Steps<Operation> {
  if (operation.type === 'delete') {
    return yield* withScannedPart(cursor, operation, revision, () => false);
  }
  if (operation.type !== 'transaction') {
    return operation;
  }
  const scanned = { ...operation, compare: [] as Comparison[], success: [] as Operation[], failure: [] as Operation[] };
  for (const each of operation.compare) {
    scanned.compare.push(yield* withScannedPart(cursor, each, revision, (head) => holdsFor(cursor.state, head, each)));
  }
  for (const branch of ['success', 'failure'] as const) {
    for (const each of operation[branch]) {
      scanned[branch].push(yield* withScannedParts(cursor, each, revision));
    }
  }
  return scanned;
}

function* withScannedPart<Range extends Comparison | DeleteRequest>(
  cursor: Cursor,
  range: Range,
  revision: number,
  canSkip: (head: Head) => boolean,
): Steps<Range> {
  const span = spanOf(range);
  if (isSingleKey(span)) {
    return range;
  }
  const { resumedAt } = yield* cursor.scan(span, revision, (_key, head) => canSkip(head));
  // `apply` continues from where the scan last paused, because the keys after that point fit into one step.
  return resumedAt === span.from ? range : { ...range, scanned: { revision, key: keyBytes(resumedAt) } };
}

/**
 * Completes the response to an applied operation, by reading the results that `apply` has deferred.
 * @param written The keys that the earlier operations of the same transaction have changed. This function appends the
 *   keys that `operation` changes.
 * @throws RevisionCompactedError if the revision before the operation is compacted
 */
export function* withDeferredResults(
  cursor: Cursor,
  operation: Operation,
  response: OperationResponse,
  written: Span[] = [],
): Steps<OperationResponse> {
  const { revision } = response;
  if (operation.type === 'transaction' && response.type === 'transaction') {
    const responses: OperationResponse[] = [];
    const branch = response.succeeded ? operation.success : operation.failure;
    for (const [index, each] of branch.entries()) {
      // Safe: there is one response for each operation that ran.
      responses.push(yield* withDeferredResults(cursor, each, response.responses[index] as OperationResponse, written));
    }
    return { ...response, responses };
  }
  if (operation.type !== 'transaction' && 'isDeferred' in response) {
    cursor.results.assertRoom(spanOf(operation));
  }
  if (operation.type === 'range' && 'isDeferred' in response) {
    const isPlain = written.length === 0 || Boolean(operation.revision);
    return yield* readRange(cursor, operation, revision, isPlain ? undefined : partsOf(operation, written, revision));
  }
  if (operation.type === 'delete' && 'isDeferred' in response) {
    const range = { ...operation, type: 'range', withCount: true, isCountOnly: !operation.withPrevious } as const;
    const { count, keyValues } = yield* readRange(cursor, range, revision, partsOf(operation, written, revision));
    written.push(spanOf(operation));
    return { type: 'delete', revision, deleted: count ?? 0, previous: keyValues };
  }
  const hasDeletedKeys = 'deleted' in response && response.deleted > 0;
  const hasChangedKeys = response.type === 'put' || hasDeletedKeys;
  if (operation.type !== 'transaction' && hasChangedKeys) {
    written.push(spanOf(operation));
  }
  return response;
}

/**
 * Splits a range into parts, each with a revision to read it at. Reading all parts reconstructs the contents that the
 * range had in the middle of a transaction. `written` has the keys that the transaction had changed by then. They are
 * read at the transaction's revision, and all other keys at the revision before. That is exact because a transaction
 * changes each key at most once.
 */
function partsOf(range: KeyRange, written: readonly Span[], revision: number): readonly Part[] {
  const span = spanOf(range);
  const parts: Part[] = [];
  let { from } = span;
  for (const each of sortSpans(written.filter((other) => overlaps(other, span)))) {
    if (each.from > from) {
      parts.push([{ from, to: each.from }, revision - 1]);
      from = each.from;
    }
    if (each.to === null || !isWithin(each.to, span)) {
      return [...parts, [{ from, to: span.to }, revision]];
    }
    if (each.to > from) {
      parts.push([{ from, to: each.to }, revision]);
      from = each.to;
    }
  }
  return [...parts, [{ from, to: span.to }, revision - 1]];
}
