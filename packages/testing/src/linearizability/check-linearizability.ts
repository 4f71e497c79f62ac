/** Decides whether a history is linearizable. */
import { checkOptions, FUNCTION } from 'zlayer-consensus/toolkit';
import type { CheckResult, CheckStatistics, Linearization, UndecidedPartition } from './check-result.ts';
import { type Blocked, ConflictWindow } from './explain/conflict.ts';
import { explainViolation } from './explain/explain-violation.ts';
import type { Model, Partition, Precision } from './model.ts';
import { assertTimes, type Operation } from './operation.ts';
import { type Item, itemsOf } from './search/item.ts';
import type { LimitReached, SearchLimits } from './search/limits.ts';
import { type SearchResult, searchOrder } from './search/search.ts';

/** Resource limits of {@link checkLinearizability}. They can make a result `undecided`, but never wrong. */
export interface CheckLimits {
  /** Maximum number of model steps evaluated, over all partitions. Default 50 million. */
  readonly maxSteps: number;
  /**
   * Maximum number of search positions and model states that are cached. Each takes a few hundred bytes. Default 1
   * million.
   */
  readonly maxCacheEntries: number;
  /** Maximum number of additional steps spent on explaining a violation. Default 5 million. */
  readonly maxExplanationSteps: number;
  /** Polled during the check, which stops once it returns true: `() => clock.nowMs() > endMs`. Default: no deadline. */
  readonly isOverdue: () => boolean;
}

/** The default value of each of the {@link CheckLimits}. */
export const DEFAULT_CHECK_LIMITS: CheckLimits = Object.freeze({
  maxSteps: 50_000_000,
  maxCacheEntries: 1_000_000,
  maxExplanationSteps: 5_000_000,
  isOverdue: () => false,
});

/**
 * Checks whether a history is linearizable (Herlihy and Wing, 1990): whether each operation can be assigned an instant
 * between its call and its return, such that the model produces the same outputs in that order.
 *
 * The model may split the history into independent partitions, such as one per key. They are checked one at a time,
 * smallest first, and the unused part of `maxSteps` carries over to the next partition. The first violation ends the
 * check, even if an earlier partition was undecided.
 *
 * ```ts
 * const result = checkLinearizability(recorder.operations(), keyValueModel());
 * if (result.verdict === 'violation') writeFileSync('violation.html', renderTimeline(result.violation));
 * ```
 *
 * @param operations The history, for example from {@link HistoryRecorder.operations}.
 * @param model The sequential specification to check against.
 * @param limits Overrides of {@link DEFAULT_CHECK_LIMITS}.
 * @throws RangeError if an operation returns before it is called, or has a time that is not finite.
 */
export function checkLinearizability<Input, Output, State>(
  operations: readonly Operation<Input, Output>[],
  model: Model<Input, Output, State>,
  limits: Partial<CheckLimits> = {},
): CheckResult<Input, Output> {
  checkOptions('checkLinearizability', limits, {
    isOverdue: FUNCTION,
    maxCacheEntries: true,
    maxExplanationSteps: true,
    maxSteps: true,
  });
  assertTimes(operations);
  return new Check(operations, model, { ...DEFAULT_CHECK_LIMITS, ...limits }).run();
}

/** The step limit of the first search of a partition, and the factor by which the limit grows in each later round. */
const FIRST_ROUND_STEPS = 500_000;
const ROUND_GROWTH = 4;
/**
 * The approximate search (see `Check.#decide`) gets this many times the steps of the exact search. It deserves more
 * steps because it looks for a violation, which is the more likely outcome once the exact search has found no order
 * within its limit.
 */
const APPROXIMATE_FACTOR = 4;

/** The step limit for testing suspected violations. */
const GUESS_STEPS = 4_000_000;

interface Violated {
  readonly type: 'violation';
  readonly blocked: Blocked;
  readonly precision: Precision;
}

type Decision<Input, Output> = Exclude<SearchResult<Input, Output>, { readonly type: 'none' }> | Violated;

function violationAt({ returnAt }: Item<unknown, unknown>, precision: Precision): Violated {
  return { type: 'violation', blocked: { blockedAt: returnAt, isEnd: false }, precision };
}

class Check<Input, Output, State> {
  readonly #operations: readonly Operation<Input, Output>[];
  readonly #model: Model<Input, Output, State>;
  readonly #limits: CheckLimits;
  readonly #partitions: readonly Partition<Input, Output>[];
  readonly #linearizations: Linearization<Input, Output>[] = [];
  readonly #undecided: UndecidedPartition[] = [];
  #steps = 0;
  #cacheEntries = 0;

  constructor(
    operations: readonly Operation<Input, Output>[],
    model: Model<Input, Output, State>,
    limits: CheckLimits,
  ) {
    this.#operations = operations;
    this.#model = model;
    this.#limits = limits;
    const possible = operations.filter(({ type }) => type !== 'failed');
    const whole = [{ name: 'the whole history', operations: possible }];
    this.#partitions = (model.partition?.(possible) ?? whole).toSorted(
      (a, b) => a.operations.length - b.operations.length,
    );
  }

  run(): CheckResult<Input, Output> {
    for (const [index, partition] of this.#partitions.entries()) {
      const violation = this.#checkPartition(partition, this.#partitions.length - index);
      if (violation !== null) {
        return violation;
      }
    }
    const statistics = this.#statistics();
    if (this.#undecided.length === 0) {
      return { verdict: 'linearizable', statistics, linearizations: this.#linearizations };
    }
    return { verdict: 'undecided', statistics, reason: reasonOf(this.#undecided), undecided: this.#undecided };
  }

  /**
   * Checks one partition, and returns a result only for a violation. `shares` is the number of partitions, including
   * this one, that share the remaining steps.
   */
  #checkPartition(partition: Partition<Input, Output>, shares: number): CheckResult<Input, Output> | null {
    // The cheaper histories from `Model.weaken` are checked first. They get at most half of this partition's steps.
    const share = Math.floor((this.#limits.maxSteps - this.#steps) / shares);
    const weakEnd = this.#steps + Math.floor(share / 2);
    for (const weaker of this.#model.weaken?.(partition) ?? []) {
      if (this.#steps >= weakEnd) {
        break;
      }
      const decision = this.#decide(weaker, weakEnd - this.#steps);
      if (decision.type === 'violation') {
        return this.#violation(weaker, decision);
      }
    }
    const decision = this.#decide(partition, Math.floor((this.#limits.maxSteps - this.#steps) / shares));
    if (decision.type === 'violation') {
      return this.#violation(partition, decision);
    }
    if (decision.type === 'found') {
      const order = decision.order.map(({ operation }) => operation);
      this.#linearizations.push({ partition: partition.name, order });
    } else {
      const required = partition.operations.filter(({ type }) => type === 'ok').length;
      this.#undecided.push({ partition: partition.name, limit: decision.limit, placed: decision.placed, required });
    }
    return null;
  }

  /**
   * Decides whether one partition is linearizable. Most histories need only a few steps per operation, and are decided
   * by the first search. If that search reaches its limit, `#guess` examines the operations at which the search got
   * stuck. After that, two searches alternate with growing step limits:
   * - The *exact* search can find a valid order, or prove that there is none.
   * - The *approximate* search uses a simplified history. It can only prove that there is no order, but does so faster.
   */
  #decide(partition: Partition<Input, Output>, maxSteps: number): Decision<Input, Output> {
    const endSteps = this.#steps + maxSteps;
    let isApproximateUseful = this.#model.simplify !== undefined;
    for (let roundSteps = FIRST_ROUND_STEPS; ; roundSteps *= ROUND_GROWTH) {
      const isFirst = roundSteps === FIRST_ROUND_STEPS;
      const left = endSteps - this.#steps;
      const hasOtherSearch = isFirst || isApproximateUseful;
      const exactSteps = hasOtherSearch ? Math.min(roundSteps, left) : left;
      const exact = this.#search(partition, 'exact', exactSteps);
      if (exact.type === 'found') {
        return exact;
      }
      if (exact.type === 'none') {
        return violationAt(exact.blocked, 'exact');
      }
      if (exact.limit === 'deadline' || this.#steps >= endSteps) {
        return exact;
      }
      const guess = isFirst ? this.#guess(partition, exact.suspects, endSteps - this.#steps) : null;
      if (guess !== null) {
        return guess;
      }
      if (isApproximateUseful) {
        const approximate = this.#search(
          partition,
          'approximate',
          Math.min(roundSteps * APPROXIMATE_FACTOR, endSteps - this.#steps),
        );
        if (approximate.type === 'none') {
          return violationAt(approximate.blocked, 'approximate');
        }
        // An order for the approximate history proves nothing, so repeat this search only if it ran out of steps.
        isApproximateUseful = approximate.type === 'aborted' && approximate.limit === 'steps';
      }
      // More steps do not help a search that ran out of memory.
      if (exact.limit === 'memory') {
        return exact;
      }
    }
  }

  /**
   * Tests whether a few operations around one of the `suspects` are a violation on their own. The suspects are the
   * operations at which a search got stuck.
   */
  #guess(
    partition: Partition<Input, Output>,
    suspects: readonly Item<Input, Output>[],
    left: number,
  ): Decision<Input, Output> | null {
    const { maxCacheEntries, isOverdue } = this.#limits;
    const limits: SearchLimits = { maxSteps: Math.min(GUESS_STEPS, left), maxCacheEntries, isOverdue };
    const window = new ConflictWindow(partition.operations, this.#model, { precision: 'approximate', limits });
    const found = suspects.find(({ returnAt }) => window.isViolationAt(returnAt));
    this.#steps += window.steps;
    if (found === undefined) {
      return null;
    }
    return { type: 'violation', blocked: { blockedAt: found.returnAt, isEnd: true }, precision: 'approximate' };
  }

  #search(
    { operations }: Partition<Input, Output>,
    precision: Precision,
    maxSteps: number,
  ): SearchResult<Input, Output> {
    const { maxCacheEntries, isOverdue } = this.#limits;
    const limits: SearchLimits = { maxSteps, maxCacheEntries, isOverdue };
    const result = searchOrder(itemsOf(operations, this.#model, { precision }), this.#model, limits);
    this.#steps += result.cost.steps;
    this.#cacheEntries = Math.max(this.#cacheEntries, result.cost.cacheEntries);
    return result;
  }

  #violation(partition: Partition<Input, Output>, { blocked, precision }: Violated): CheckResult<Input, Output> {
    const { maxExplanationSteps: maxSteps, maxCacheEntries, isOverdue } = this.#limits;
    const limits: SearchLimits = { maxSteps, maxCacheEntries, isOverdue };
    const violation = explainViolation(partition, this.#model, { blocked, precision, limits });
    return { verdict: 'violation', statistics: this.#statistics(), violation };
  }

  #statistics(): CheckStatistics {
    const count = (type: Operation<Input, Output>['type']): number =>
      this.#operations.filter((operation) => operation.type === type).length;
    return {
      operations: this.#operations.length,
      ok: count('ok'),
      failed: count('failed'),
      unknown: count('unknown'),
      partitions: this.#partitions.length,
      steps: this.#steps,
      cacheEntries: this.#cacheEntries,
    };
  }
}

const LIMIT_NAMES: Readonly<Record<LimitReached, string>> = {
  steps: 'the step limit (maxSteps)',
  memory: 'the memory limit (maxCacheEntries)',
  deadline: 'the deadline',
};

function reasonOf(undecided: readonly UndecidedPartition[]): string {
  return undecided
    .map(({ partition, limit, placed, required }) => {
      return `${partition}: ${LIMIT_NAMES[limit]} was reached after linearizing ${placed} of ${required} operations`;
    })
    .join('; ');
}
