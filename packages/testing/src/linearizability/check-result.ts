/** The result of a linearizability check. */
import type { Operation } from './operation.ts';
import type { LimitReached } from './search/limits.ts';

/**
 * An operation in the explanation of a violation. The *conflict* is a set of operations whose results cannot all be
 * correct.
 */
export interface ShownOperation<Input, Output> {
  readonly operation: Operation<Input, Output>;
  /** The model's description of the operation, such as `read → 1`. */
  readonly label: string;
  /**
   * The operation's role in the explanation.
   *
   * - `placed`: part of the conflict, and included in the longest valid order.
   * - `stuck`: part of the conflict, and impossible to add to that order.
   * - `context`: not part of the conflict, but included in that order.
   * - `assumed`: like `context`, but the order may place the operation later than it really returned. Even with this
   *   freedom, no order includes the whole conflict.
   */
  readonly role: 'placed' | 'stuck' | 'context' | 'assumed';
}

/** One step of the longest valid order. */
export interface ShownStep {
  /** An index into `ShownViolation.operations`. */
  readonly operation: number;
  /** The model's state after this step. */
  readonly state: string;
  /** Number of omitted operations between the previous step and this one. */
  readonly hiddenBefore: number;
}

/** Operations that cannot all be correct, and the longest valid order that was found. */
export interface ShownViolation<Input, Output> {
  /** The name of the model. */
  readonly model: string;
  /** The name of the partition that contains the violation. */
  readonly partition: string;
  /** The operations to show, in call order. */
  readonly operations: readonly ShownOperation<Input, Output>[];
  /** The longest valid order, restricted to `operations`. */
  readonly steps: readonly ShownStep[];
  /** The model's state before the first step. */
  readonly initialState: string;
  /** The state after all steps, including omitted ones. */
  readonly finalState: string;
  /** Number of operations in the partition. */
  readonly total: number;
  /** Size of the conflict: the number of successful operations that cannot all be correct. */
  readonly conflict: number;
  /**
   * True if no operation can be removed from the conflict. The rest of the partition is then irrelevant: no valid order
   * would exist even if every operation outside the conflict could take effect at any time after its call, or never.
   */
  readonly isMinimal: boolean;
}

/** The size of the history and the cost of the check. */
export interface CheckStatistics {
  /** Number of operations in the history. */
  readonly operations: number;
  /** Number of operations that succeeded. */
  readonly ok: number;
  /** Number of operations that definitely failed. */
  readonly failed: number;
  /** Number of operations with an unknown outcome. */
  readonly unknown: number;
  /** Number of independent partitions. */
  readonly partitions: number;
  /** Model steps evaluated, excluding those spent on explaining a violation. */
  readonly steps: number;
  /** Peak number of search positions and model states that were cached. */
  readonly cacheEntries: number;
}

/** A valid order for one partition. It includes operations with an unknown outcome only where they are needed. */
export interface Linearization<Input, Output> {
  readonly partition: string;
  readonly order: readonly Operation<Input, Output>[];
}

/** A partition whose search reached a limit. */
export interface UndecidedPartition {
  readonly partition: string;
  readonly limit: LimitReached;
  /** The largest number of successful operations that could be linearized. */
  readonly placed: number;
  /** The total number of successful operations in the partition. */
  readonly required: number;
}

/**
 * The result of {@link checkLinearizability}.
 *
 * - `linearizable`: a valid order exists, and `linearizations` has one for each partition.
 * - `violation`: no valid order exists.
 * - `undecided`: a limit was reached in the listed partitions. All other partitions are linearizable.
 */
export type CheckResult<Input, Output> =
  | {
      readonly verdict: 'linearizable';
      readonly statistics: CheckStatistics;
      readonly linearizations: readonly Linearization<Input, Output>[];
    }
  | {
      readonly verdict: 'violation';
      readonly statistics: CheckStatistics;
      readonly violation: ShownViolation<Input, Output>;
    }
  | {
      readonly verdict: 'undecided';
      readonly statistics: CheckStatistics;
      /** A readable description of the limits that were reached and of the progress made. */
      readonly reason: string;
      readonly undecided: readonly UndecidedPartition[];
    };
