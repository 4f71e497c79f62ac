/**
 * Reduces a violation to a small set of conflicting operations.
 *
 * In a search, a *required* operation must take effect between its call and its return, with its recorded output. An
 * *open* operation may take effect at any time after its call, or never. The *window* is the prefix of the history that
 * is searched.
 */
import type { Model, Precision } from '../model.ts';
import type { Operation } from '../operation.ts';
import { itemsOf } from '../search/item.ts';
import type { SearchLimits } from '../search/limits.ts';
import { type SearchResult, searchOrder } from '../search/search.ts';

/**
 * True if this operation, applied to the initial state, produces a state in which one of `later` could return its
 * output. This heuristic identifies the write that a read observed.
 */
export function leadsTo<Input, Output, State>(
  { input }: Operation<Input, Output>,
  later: readonly Operation<Input, Output>[],
  model: Model<Input, Output, State>,
): boolean {
  if (model.isReadOnly(input, undefined)) {
    return false;
  }
  const step = model.step(model.initial(), input, undefined);
  if (!step.ok) {
    return false;
  }
  return later.some((operation) => {
    return operation.type === 'ok' && model.step(step.state, operation.input, operation.output).ok;
  });
}

/**
 * The step limit is divided by this number to get the limit of a single search, so that one hard search cannot use up
 * all steps.
 */
const SEARCHES_MIN = 20;

/** The initial size of a candidate conflict. It doubles until the candidate is a violation. */
const FIRST_GUESS = 4;
const GUESS_MAX = 64;
/** A conflict larger than this is reported as it is, because minimizing it would take too long. */
const REDUCED_MAX = 512;
/**
 * The share of the steps that may be spent on finding a small initial conflict. Without a limit, that phase could use
 * up all steps and still fail.
 */
const GUESS_SHARE = 0.2;
/**
 * `#byRelevance` gives priority to the writes that may have produced the output of the window's last operation. This is
 * the maximum number of such writes.
 */
const SOURCES_MAX = 8;

/** Successful operations that cannot all be correct, whatever the other operations in the window did. */
export interface Conflict<Input, Output> {
  readonly core: ReadonlySet<Operation<Input, Output>>;
  /** The operations of the conflict that return last. Without them, the history up to that time is linearizable. */
  readonly last: readonly Operation<Input, Output>[];
  /** True if no operation can be removed from the conflict. */
  readonly isMinimal: boolean;
}

/** Where a search got stuck: no valid order includes all operations that have returned by `blockedAt`. */
export interface Blocked {
  readonly blockedAt: number;
  /** True if the prefix of the history up to `blockedAt` is known to be a violation on its own. */
  readonly isEnd: boolean;
}

export interface ConflictOptions {
  readonly precision: Precision;
  readonly limits: SearchLimits;
}

/**
 * The shortest prefix of a history that is a violation. Operations that returned within the prefix are required,
 * operations still in flight are open, and later operations are omitted. This is sound because every prefix of a
 * linearizable history is linearizable.
 */
export class ConflictWindow<Input, Output, State> {
  readonly #history: readonly Operation<Input, Output>[];
  readonly #model: Model<Input, Output, State>;
  readonly #precision: Precision;
  readonly #limits: SearchLimits;
  #window: readonly Operation<Input, Output>[];
  #steps = 0;
  #isDecided = true;

  constructor(
    operations: readonly Operation<Input, Output>[],
    model: Model<Input, Output, State>,
    { precision, limits }: ConflictOptions,
  ) {
    this.#history = operations;
    this.#model = model;
    this.#precision = precision;
    this.#limits = limits;
    this.#window = operations;
  }

  /**
   * Turns required operations into open ones for as long as the history remains a violation. This is sound because a
   * linearizable history stays linearizable when outcomes are forgotten.
   *
   * Searches with many open and many required operations are expensive, so this first finds a small violating set of
   * the most relevant operations, and then minimizes that set by bisection (QuickXplain).
   */
  reduce({ blockedAt, isEnd }: Blocked): Conflict<Input, Output> {
    const endAt = isEnd ? blockedAt : this.#findEnd(blockedAt);
    this.#window = this.#history.filter(({ callAt }) => callAt <= endAt);
    const required = this.#byRelevance(this.#returnedBy(endAt), endAt);
    let size = Math.min(FIRST_GUESS, required.length);
    const guessEnd = this.#steps + GUESS_SHARE * this.#limits.maxSteps;
    while (size < required.length) {
      const isViolation = this.#isViolation(required.slice(0, size));
      if (isViolation) {
        break;
      }
      size = this.#steps < guessEnd ? Math.min(size * 2, required.length) : required.length;
    }
    if (size > REDUCED_MAX) {
      return this.#conflictOf(required, { endAt, isMinimal: false });
    }
    this.#isDecided = true;
    const core = this.#needed([], false, required.slice(0, size));
    // If any search was cut short, the reduced set is used only if one more search confirms that it is a violation.
    const isCertain = this.#isDecided || this.#isViolation(core);
    return this.#conflictOf(isCertain ? core : required, { endAt, isMinimal: this.#isDecided });
  }

  #conflictOf(
    members: readonly Operation<Input, Output>[],
    { endAt, isMinimal }: { readonly endAt: number; readonly isMinimal: boolean },
  ): Conflict<Input, Output> {
    const last = members.filter((operation) => returnOf(operation) === endAt);
    return { core: new Set(members), last, isMinimal };
  }

  /**
   * Tests whether a few of the operations that have returned by `endAt` are a violation on their own. True is
   * conclusive; false is not.
   */
  isViolationAt(endAt: number): boolean {
    this.#window = this.#history.filter(({ callAt }) => callAt <= endAt);
    const required = this.#byRelevance(this.#returnedBy(endAt), endAt);
    for (let size = FIRST_GUESS; size <= GUESS_MAX; size *= 2) {
      if (this.#isViolation(required.slice(0, size))) {
        return true;
      }
    }
    return false;
  }

  /** Model steps evaluated so far. */
  get steps(): number {
    return this.#steps;
  }

  /**
   * Sorts operations by how likely they are to be in the conflict. First comes the operation that ends the window, and
   * then the writes that may have produced its output. The rest follow latest first, alternating between operations
   * that precede the window's last operation and operations that overlap it.
   */
  #byRelevance(required: readonly Operation<Input, Output>[], endAt: number): readonly Operation<Input, Output>[] {
    const last = required.filter((operation) => returnOf(operation) === endAt);
    const calledAt = Math.min(...last.map(({ callAt }) => callAt));
    const others = required.filter((operation) => !last.includes(operation));
    const sources = others.filter((operation) => leadsTo(operation, last, this.#model)).slice(0, SOURCES_MAX);
    const before = others.filter((operation) => returnOf(operation) < calledAt);
    const concurrent = others.filter((operation) => returnOf(operation) >= calledAt);
    const interleaved = before.flatMap((operation, index) => [operation, ...concurrent.slice(index, index + 1)]);
    return [...new Set([...last, ...sources, ...interleaved, ...concurrent])];
  }

  /**
   * Finds the end of the shortest violating prefix by exponential and then binary search. The end is `blockedAt`, or
   * slightly later if the outputs of in-flight operations matter. An aborted search counts as a violation, because the
   * prefix up to `blockedAt` is nearly always a violation.
   */
  #findEnd(blockedAt: number): number {
    const returns = [...new Set(this.#returnedBy(Number.POSITIVE_INFINITY).map(returnOf))]
      .filter((returnAt) => returnAt >= blockedAt)
      .toReversed();
    let low = 0;
    let high = 0;
    let stride = 1;
    while (high < returns.length - 1) {
      const isLinearizable = this.#isLinearizableUntil(returns[high] ?? blockedAt);
      if (!isLinearizable) {
        break;
      }
      low = high + 1;
      high = Math.min(high + stride, returns.length - 1);
      stride *= 2;
    }
    while (low < high) {
      const middle = Math.floor((low + high) / 2);
      if (this.#isLinearizableUntil(returns[middle] ?? blockedAt)) {
        low = middle + 1;
      } else {
        high = middle;
      }
    }
    return returns[high] ?? blockedAt;
  }

  #isLinearizableUntil(endAt: number): boolean {
    this.#window = this.#history.filter(({ callAt }) => callAt <= endAt);
    return !this.#isSpent() && this.search(new Set(this.#returnedBy(endAt))).type === 'found';
  }

  /** Returns the successful operations that returned by `endAt`, latest first. */
  #returnedBy(endAt: number): readonly Operation<Input, Output>[] {
    return this.#history
      .filter((operation) => operation.type === 'ok' && operation.returnAt <= endAt)
      .toSorted((a, b) => returnOf(b) - returnOf(a));
  }

  /** Searches the window with the given operations required and all others open. */
  search(required: ReadonlySet<Operation<Input, Output>>): SearchResult<Input, Output> {
    return this.#search(this.#window, (operation) => !required.has(operation));
  }

  /** Searches the window with its recorded outputs, omitting the operations in `left`. */
  searchWithout(left: readonly Operation<Input, Output>[], endAt: number): SearchResult<Input, Output> {
    const rest = this.#window.filter((operation) => !left.includes(operation));
    return this.#search(rest, (operation) => returnOf(operation) > endAt);
  }

  #search(
    operations: readonly Operation<Input, Output>[],
    isOpen: (operation: Operation<Input, Output>) => boolean,
  ): SearchResult<Input, Output> {
    const items = itemsOf(operations, this.#model, { isOpen, precision: this.#precision });
    const left = Math.max(0, this.#limits.maxSteps - this.#steps);
    const maxSteps = Math.min(left, this.#limits.maxSteps / SEARCHES_MIN);
    const result = searchOrder(items, this.#model, { ...this.#limits, maxSteps });
    // Setting up a search costs about one step per operation.
    this.#steps += result.cost.steps + items.length;
    return result;
  }

  /**
   * The recursion of QuickXplain. Given that `background` and `candidates` together are a violation, returns the
   * candidates that are needed for the violation. `isGrown` is true if `background` has grown since it was last tested
   * alone.
   */
  #needed(
    background: readonly Operation<Input, Output>[],
    isGrown: boolean,
    candidates: readonly Operation<Input, Output>[],
  ): readonly Operation<Input, Output>[] {
    if (candidates.length === 0) {
      return [];
    }
    const isBackgroundEnough = isGrown && this.#isViolation(background);
    if (isBackgroundEnough) {
      return [];
    }
    if (candidates.length === 1) {
      return candidates;
    }
    if (this.#isSpent()) {
      this.#isDecided = false;
      return candidates;
    }
    const half = Math.ceil(candidates.length / 2);
    const [near, far] = [candidates.slice(0, half), candidates.slice(half)];
    const neededFar = this.#needed([...background, ...near], true, far);
    const neededNear = this.#needed([...background, ...neededFar], neededFar.length > 0, near);
    return [...neededNear, ...neededFar];
  }

  #isViolation(required: readonly Operation<Input, Output>[]): boolean {
    const type = this.#isSpent() ? 'aborted' : this.search(new Set(required)).type;
    if (type === 'aborted') {
      this.#isDecided = false;
    }
    return type === 'none';
  }

  #isSpent(): boolean {
    return this.#steps >= this.#limits.maxSteps || this.#limits.isOverdue();
  }
}

function returnOf(operation: Operation<unknown, unknown>): number {
  return operation.type === 'ok' ? operation.returnAt : Number.POSITIVE_INFINITY;
}
