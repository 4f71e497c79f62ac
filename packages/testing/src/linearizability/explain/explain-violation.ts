/**
 * Selects the operations to show for a violation, and finds the longest valid order of them.
 *
 * The *conflict* is a set of operations whose results cannot all be correct. Each of them is either *placed* in that
 * order, or *stuck* because it cannot be added to the order.
 */

import type { ShownOperation, ShownStep, ShownViolation } from '../check-result.ts';
import type { Model, Partition } from '../model.ts';
import type { Operation } from '../operation.ts';
import { type Item, itemsOf } from '../search/item.ts';
import { searchOrder } from '../search/search.ts';
import { type Blocked, type Conflict, type ConflictOptions, ConflictWindow, leadsTo } from './conflict.ts';

/** The maximum number of operations of the valid order that are shown. More are not readable on one page. */
const CONFLICT_MAX = 16;
/**
 * If a conflict has more than `CONFLICT_MAX` placed operations, only this many are shown, from the end of the order.
 */
const LAST_SHOWN = 8;
/** The maximum number of stuck operations that are shown. */
const STUCK_MAX = 8;
/**
 * The limits on operations outside the conflict that are shown for context: `RECENT_MAX` from the end of the order, and
 * `SOURCES_MAX` writes that may have produced a stuck operation's output.
 */
const RECENT_MAX = 4;
const SOURCES_MAX = 2;

/** A longest valid order, and the members of the conflict that it does not include. */
interface Attempt<Input, Output> {
  readonly order: readonly Item<Input, Output>[];
  readonly stuck: readonly Operation<Input, Output>[];
}

export function explainViolation<Input, Output, State>(
  partition: Partition<Input, Output>,
  model: Model<Input, Output, State>,
  options: ConflictOptions & { readonly blocked: Blocked },
): ShownViolation<Input, Output> {
  const window = new ConflictWindow(partition.operations, model, options);
  const conflict = window.reduce(options.blocked);
  const attempt = inContext(window, conflict) ?? inIsolation(window, conflict, model, options);
  const operations = chooseShown(attempt, conflict, model);
  return {
    model: model.name,
    partition: partition.name,
    operations,
    ...showSteps(attempt.order, operations, model),
    total: partition.operations.length,
    conflict: conflict.core.size,
    isMinimal: conflict.isMinimal,
  };
}

/**
 * Finds a valid order for the history up to the end of the conflict, leaving out the conflict's last operations.
 * Returns `null` if no such order is found.
 */
function inContext<Input, Output, State>(
  window: ConflictWindow<Input, Output, State>,
  { core, last }: Conflict<Input, Output>,
): Attempt<Input, Output> | null {
  const [first] = last;
  if (first === undefined || first.type !== 'ok') {
    return null;
  }
  const result = window.searchWithout(last, first.returnAt);
  if (result.type !== 'found') {
    return null;
  }
  const placed = new Set(result.order.map(({ operation }) => operation));
  return { order: result.order, stuck: [...core].filter((operation) => !placed.has(operation)) };
}

/**
 * Finds the longest valid order in which only the conflict's operations must match their recorded outputs and return
 * times. If an equally long order exists in which the other operations match too, that order is preferred, because a
 * reader can verify it more easily.
 */
function inIsolation<Input, Output, State>(
  window: ConflictWindow<Input, Output, State>,
  { core }: Conflict<Input, Output>,
  model: Model<Input, Output, State>,
  { limits }: ConflictOptions,
): Attempt<Input, Output> {
  const loose = window.search(core);
  if (loose.type !== 'none') {
    return { order: [], stuck: [...core] };
  }
  const together = new Set([...core, ...loose.order.map(({ operation }) => operation)]);
  const strict = searchOrder(itemsOf([...together], model), model, limits);
  const isAsFar = strict.type === 'none' && strict.blocked.operation === loose.blocked.operation;
  const order = isAsFar ? strict.order : loose.order;
  const placed = new Set(order.map(({ operation }) => operation));
  return { order, stuck: [...core].filter((operation) => !placed.has(operation)) };
}

/**
 * Selects the conflict and some context: the last operations of the order, and writes that may have produced a stuck
 * operation's output.
 */
function chooseShown<Input, Output, State>(
  { order, stuck }: Attempt<Input, Output>,
  { core }: Conflict<Input, Output>,
  model: Model<Input, Output, State>,
): readonly ShownOperation<Input, Output>[] {
  const allOfCore = order.filter(({ operation }) => core.has(operation));
  const ofCore = allOfCore.length <= CONFLICT_MAX ? allOfCore : allOfCore.slice(-LAST_SHOWN);
  const others = order.filter(({ operation }) => !core.has(operation));
  const recent = others.slice(-RECENT_MAX);
  const sources = others.filter((item) => !recent.includes(item) && leadsTo(item.operation, stuck, model));
  const capacity = allOfCore.length <= CONFLICT_MAX ? CONFLICT_MAX - ofCore.length : 0;
  const context = [...sources.slice(-SOURCES_MAX), ...recent].slice(0, capacity);
  const show = (operation: Operation<Input, Output>, role: ShownOperation<Input, Output>['role']) => {
    const output = operation.type === 'ok' ? operation.output : undefined;
    return { operation, role, label: model.describe(operation.input, output) };
  };
  const shown = [
    ...ofCore.map(({ operation }) => show(operation, 'placed')),
    ...context.map(({ operation, isRequired }) =>
      show(operation, isRequired || operation.type === 'unknown' ? 'context' : 'assumed'),
    ),
    ...firstToReturn(stuck).map((operation) => show(operation, 'stuck')),
  ];
  return shown.toSorted((a, b) => a.operation.callAt - b.operation.callAt);
}

function firstToReturn<Input, Output>(stuck: readonly Operation<Input, Output>[]): readonly Operation<Input, Output>[] {
  const returnOf = (operation: Operation<Input, Output>): number => (operation.type === 'ok' ? operation.returnAt : 0);
  return stuck.toSorted((a, b) => returnOf(a) - returnOf(b)).slice(0, STUCK_MAX);
}

/** Replays the order and records the state after each shown operation. */
function showSteps<Input, Output, State>(
  order: readonly Item<Input, Output>[],
  shown: readonly ShownOperation<Input, Output>[],
  model: Model<Input, Output, State>,
): Pick<ShownViolation<Input, Output>, 'steps' | 'initialState' | 'finalState'> {
  const positions = new Map(shown.map(({ operation }, position) => [operation, position]));
  const steps: ShownStep[] = [];
  let state = model.initial();
  let hiddenBefore = 0;
  for (const { operation, output } of order) {
    const step = model.step(state, operation.input, output);
    if (step.ok) {
      state = step.state;
    }
    const position = positions.get(operation);
    if (position === undefined) {
      hiddenBefore += 1;
    } else {
      steps.push({ operation: position, state: model.describeState(state), hiddenBefore });
      hiddenBefore = 0;
    }
  }
  return { steps, initialState: model.describeState(model.initial()), finalState: model.describeState(state) };
}
