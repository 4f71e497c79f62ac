/** Executes puts, deletes and transactions. Each is fully checked before its first write. */
import { CoordinationError } from '../errors.ts';
import type {
  Comparison,
  DeleteRequest,
  DeleteResponse,
  KeyValue,
  Operation,
  OperationResponse,
  PutRequest,
  PutResponse,
  RangeRequest,
  RangeResponse,
  TransactionRequest,
  TransactionResponse,
} from './requests.ts';
import { KEY_OVERHEAD_BYTES } from './result-budget.ts';
import {
  type Head,
  isSingleKey,
  type KeyText,
  keyText,
  keyValueOf,
  leaseOf,
  NO_HEAD,
  type Span,
  spanOf,
} from './rows.ts';
import { readRange, runRange } from './run-range.ts';
import type { StateReader } from './state.ts';
import type { StateWriter } from './state-writer.ts';
import { Cursor, inOneStep, type Steps } from './steps.ts';

/** @throws CoordinationError `LEASE_NOT_FOUND` or `KEY_NOT_FOUND` */
export function runPut(state: StateWriter, request: PutRequest): PutResponse {
  checkPut(state, request);
  return put(state, request);
}

export function runDelete(
  state: StateWriter,
  request: DeleteRequest,
  keysPerStep: number = Number.POSITIVE_INFINITY,
): DeleteResponse {
  const rows = state.deleteRange(spanOf(request), keysPerStep, request.scanned);
  const { revision } = state;
  // The deleted values can still be read, because they stay in the history until this revision is compacted.
  const readPrevious = (): readonly KeyValue[] =>
    rows !== null && request.withPrevious === true
      ? rows.flatMap(([key, head]) => previousOf(state, key, head) ?? [])
      : [];
  // With `keysPerStep`, previous values that exceed the budget are left out, and the response is marked as deferred.
  // The proposing node then reads them itself.
  const previous = Number.isFinite(keysPerStep) ? state.results.tryBuild(readPrevious) : readPrevious();
  if (rows === null || previous === null) {
    return { type: 'delete', revision, deleted: 0, previous: [], isDeferred: true };
  }
  return { type: 'delete', revision, deleted: rows.length, previous };
}

/** @throws CoordinationError if any operation of the chosen branch would fail; nothing is changed then */
export function runTransaction(state: StateWriter, request: TransactionRequest): TransactionResponse {
  const plan = planOf(state, request);
  checkPlan(state, plan);
  const cursor = new Cursor(state, request.keysPerStep, state.results);
  const runPlan = ({ succeeded, steps }: Plan): TransactionResponse => {
    const responses = steps.map((step): OperationResponse => {
      if ('steps' in step) {
        return runPlan(step);
      }
      if (step.type === 'put') {
        return put(state, step);
      }
      return step.type === 'delete' ? runDelete(state, step, request.keysPerStep) : readOrDefer(cursor, step);
    });
    return { type: 'transaction', revision: state.revision, succeeded, responses };
  };
  return runPlan(plan);
}

/**
 * Reads a range within a transaction. If that exceeds the cursor's remaining work limit, returns an empty response with
 * `isDeferred`, and the proposing node reads the range later.
 */
function readOrDefer(cursor: Cursor, request: RangeRequest): RangeResponse {
  const { revision } = cursor.state;
  if (isSingleKey(spanOf(request))) {
    return runRange(cursor.state, request, cursor.results);
  }
  const { value } = readRange(cursor, request, revision).next();
  return value ?? { type: 'range', revision, keyValues: [], count: null, hasMore: false, isDeferred: true };
}

/**
 * Runs a transaction that only compares and reads, as of `revision`.
 * @throws CoordinationError `FUTURE_REVISION`, `COMPACTED`, or `MALFORMED` if the chosen branch contains a write
 */
export function* readTransaction(
  cursor: Cursor,
  { compare, success, failure }: TransactionRequest,
  revision: number,
): Steps<TransactionResponse> {
  let succeeded = true;
  for (const comparison of compare) {
    succeeded = yield* holdsAt(cursor, comparison, revision);
    if (!succeeded) {
      break;
    }
  }
  const responses: OperationResponse[] = [];
  for (const operation of succeeded ? success : failure) {
    if (operation.type !== 'range' && operation.type !== 'transaction') {
      const message = `a read-only transaction cannot contain a ${operation.type}; propose it instead`;
      throw new CoordinationError('MALFORMED', message);
    }
    if (operation.type === 'range') {
      cursor.results.assertRoom(spanOf(operation));
      responses.push(yield* readRange(cursor, operation, revision));
    } else {
      responses.push(yield* readTransaction(cursor, operation, revision));
    }
  }
  return { type: 'transaction', revision, succeeded, responses };
}

type Step = Exclude<Operation, TransactionRequest>;

/** The chosen branches. As in etcd, all comparisons are evaluated before the first write. */
interface Plan {
  readonly succeeded: boolean;
  readonly steps: readonly (Step | Plan)[];
}

function planOf(state: StateReader, { compare, success, failure }: TransactionRequest): Plan {
  const succeeded = compare.every((comparison) => holdsNow(state, comparison));
  const operations = succeeded ? success : failure;
  const steps = operations.map((operation) =>
    operation.type === 'transaction' ? planOf(state, operation) : operation,
  );
  return { succeeded, steps };
}

function checkPlan(state: StateWriter, { steps }: Plan): void {
  for (const step of steps) {
    if ('steps' in step) {
      checkPlan(state, step);
    } else if (step.type === 'put') {
      checkPut(state, step);
    } else if (step.type === 'range' && (step.revision ?? 0) > 0) {
      state.checkRevision(step.revision ?? 0);
    }
  }
}

function checkPut(state: StateWriter, { key, value, lease = 0n }: PutRequest): void {
  if (lease !== null && lease !== 0n) {
    state.checkLease(lease);
  }
  if ((value === null || lease === null) && state.get(keyText(key)) === undefined) {
    throw new CoordinationError('KEY_NOT_FOUND', 'cannot keep the value or lease of a key that does not exist');
  }
}

function put(state: StateWriter, { key, value, lease = 0n, withPrevious = false }: PutRequest): PutResponse {
  const text = keyText(key);
  const previous = state.put(text, value, lease);
  return {
    type: 'put',
    revision: state.revision,
    previous: withPrevious && previous !== undefined ? previousOf(state, text, previous) : null,
  };
}

/** Loads the previous value of a key, and charges it to the result budget. Returns `null` if the budget is exceeded. */
function previousOf(state: StateWriter, key: KeyText, head: Head): KeyValue | null {
  if (state.results.isExceeded) {
    return null;
  }
  const previous = keyValueOf(key, state.rowOf(head));
  state.results.spend(KEY_OVERHEAD_BYTES + key.length + previous.value.byteLength);
  return previous;
}

function holdsNow(state: StateReader, comparison: Comparison): boolean {
  const span = spanOf(comparison);
  let hasKey = false;
  for (const [, head] of state.visitUnscanned(span, comparison.scanned)) {
    if (head !== undefined && !holdsFor(state, head, comparison)) {
      return false;
    }
    hasKey ||= head !== undefined;
  }
  if (hasKey || holdsWithoutKey(state, comparison)) {
    return true;
  }
  // The loop has skipped the unchanged keys of the scanned part, all of which satisfy the comparison.
  return comparison.scanned !== undefined && hasAnyKey(state, span);
}

function hasAnyKey(state: StateReader, span: Span): boolean {
  const stopAtFirstKey = () => false;
  const { isComplete } = inOneStep(new Cursor(state).scan(span, state.revision, stopAtFirstKey));
  return !isComplete;
}

function* holdsAt(cursor: Cursor, comparison: Comparison, revision: number): Steps<boolean> {
  let hasKey = false;
  const { isComplete } = yield* cursor.scan(spanOf(comparison), revision, (_key, head) => {
    hasKey = true;
    return holdsFor(cursor.state, head, comparison);
  });
  return isComplete && (hasKey || holdsWithoutKey(cursor.state, comparison));
}

/**
 * Evaluates a comparison for a range without keys. A missing key has no value, not even an empty one, so value
 * comparisons fail.
 */
function holdsWithoutKey(state: StateReader, comparison: Comparison): boolean {
  return comparison.field !== 'value' && holdsFor(state, NO_HEAD, comparison);
}

export function holdsFor(state: StateReader, head: Head, comparison: Comparison): boolean {
  const order = compare(state, head, comparison);
  switch (comparison.is) {
    case '=':
      return order === 0;
    case '!=':
      return order !== 0;
    case '<':
      return order < 0;
    case '>':
      return order > 0;
  }
}

function compare(state: StateReader, head: Head, comparison: Comparison): number {
  const [, createRevision, modRevision, version] = head;
  switch (comparison.field) {
    case 'value':
      return Buffer.compare(state.rowOf(head)[0], comparison.operand);
    case 'lease': {
      const lease = leaseOf(head);
      if (lease === comparison.operand) {
        return 0;
      }
      return lease < comparison.operand ? -1 : 1;
    }
    case 'createRevision':
      return createRevision - comparison.operand;
    case 'modRevision':
      return modRevision - comparison.operand;
    case 'version':
      return version - comparison.operand;
  }
}
