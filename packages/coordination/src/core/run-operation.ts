/** Executes puts, deletes and transactions. Each is fully checked before its first write. */
import { CoordinationError } from '../errors.ts';
import type {
  Comparison,
  DeleteRequest,
  DeleteResponse,
  Operation,
  OperationResponse,
  PutRequest,
  PutResponse,
  TransactionRequest,
  TransactionResponse,
} from './requests.ts';
import { type Head, keyText, keyValueOf, leaseOf, NO_HEAD, spanOf } from './rows.ts';
import { runRange } from './run-range.ts';
import type { StateReader } from './state.ts';
import type { StateWriter } from './state-writer.ts';

/** @throws CoordinationError `LEASE_NOT_FOUND` or `KEY_NOT_FOUND` */
export function runPut(state: StateWriter, request: PutRequest): PutResponse {
  checkPut(state, request);
  return put(state, request);
}

export function runDelete(
  state: StateWriter,
  request: DeleteRequest,
  keysMax: number = Number.POSITIVE_INFINITY,
): DeleteResponse {
  const rows = state.deleteRange(spanOf(request), keysMax);
  const { revision } = state;
  if (rows === null) {
    return { type: 'delete', revision, deleted: 0, previous: [], isDeferred: true };
  }
  // The values stay in the history until this revision is swept.
  const previous = request.withPrevious === true ? rows.map(([key, head]) => keyValueOf(key, state.rowOf(head))) : [];
  return { type: 'delete', revision, deleted: rows.length, previous };
}

/** @throws CoordinationError if any operation of the chosen branch would fail; nothing is changed then */
export function runTransaction(state: StateWriter, request: TransactionRequest): TransactionResponse {
  const plan = planOf(state, request);
  checkPlan(state, plan);
  return runPlan(state, plan, (step) => {
    if (step.type === 'put') {
      return put(state, step);
    }
    return step.type === 'delete' ? runDelete(state, step) : runRange(state, step);
  });
}

/** @throws CoordinationError `FUTURE_REVISION`, `COMPACTED`, or `MALFORMED` if the chosen branch contains a write */
export function readTransaction(state: StateReader, request: TransactionRequest): TransactionResponse {
  return runPlan(state, planOf(state, request), (step) => {
    if (step.type !== 'range') {
      throw new CoordinationError(
        'MALFORMED',
        `a read-only transaction cannot contain a ${step.type}; propose it instead`,
      );
    }
    return runRange(state, step);
  });
}

type Step = Exclude<Operation, TransactionRequest>;

/** The chosen branches. As in etcd, all comparisons are evaluated before the first write. */
interface Plan {
  readonly succeeded: boolean;
  readonly steps: readonly (Step | Plan)[];
}

function planOf(state: StateReader, { compare, success, failure }: TransactionRequest): Plan {
  const succeeded = compare.every((comparison) => holds(state, comparison));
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

function runPlan(
  state: StateReader,
  { succeeded, steps }: Plan,
  run: (step: Step) => OperationResponse,
): TransactionResponse {
  const responses = steps.map((step) => ('steps' in step ? runPlan(state, step, run) : run(step)));
  return { type: 'transaction', revision: state.revision, succeeded, responses };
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
    previous: withPrevious && previous !== undefined ? keyValueOf(text, state.rowOf(previous)) : null,
  };
}

function holds(state: StateReader, comparison: Comparison): boolean {
  let isEmpty = true;
  for (const [, head] of state.range(spanOf(comparison))) {
    if (!holdsFor(state, head, comparison)) {
      return false;
    }
    isEmpty = false;
  }
  // A missing key has no value, not even an empty one, so value comparisons fail.
  return !isEmpty || (comparison.field !== 'value' && holdsFor(state, NO_HEAD, comparison));
}

function holdsFor(state: StateReader, head: Head, comparison: Comparison): boolean {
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
      return lease === comparison.operand ? 0 : lease < comparison.operand ? -1 : 1;
    }
    case 'createRevision':
      return createRevision - comparison.operand;
    case 'modRevision':
      return modRevision - comparison.operand;
    case 'version':
      return version - comparison.operand;
  }
}
