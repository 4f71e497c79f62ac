/** Models: sequential specifications that describe how a correct object behaves with one client at a time. */
import type { Operation } from './operation.ts';

/** The result of {@link Model.step}: the next state, or `ok: false` if the output is impossible. */
export type Step<State> = { readonly ok: true; readonly state: State } | { readonly ok: false };

/** A subset of a history that can be checked independently. */
export interface Partition<Input, Output> {
  /** A readable name, such as `key "a"`. */
  readonly name: string;
  readonly operations: readonly Operation<Input, Output>[];
}

/**
 * Describes a state that consists of parts which operations access one at a time, such as the keys of a store. With
 * this description, the search does not have to try every interleaving of operations on different parts.
 */
export interface StateParts<Input, Output, State> {
  /**
   * Returns the single part that the operation accesses, or `null` if it reads several. Operations on different parts
   * must commute, and an operation on several parts must be read-only.
   */
  partOf(input: Input): string | null;
  /** For a read of several parts, returns the parts whose value in `state` differs from `output`. */
  differences(state: State, input: Input, output: Output): readonly string[];
}

/** A value of one part of the state. Values are compared by their JSON. */
export interface HeldValue {
  /** The name of the part. Use any constant if the state has only one part. */
  readonly part: string;
  readonly value: unknown;
}

/** Whether {@link Model.simplify} must preserve the verdict exactly, or may make a violation disappear. */
export type Precision = 'exact' | 'approximate';

/**
 * Describes the values that operations write and read. A model can provide it if these values follow from an
 * operation's input and output alone. With this description, the search backtracks as soon as it overwrites a value
 * that still has to be read and cannot be written again.
 */
export interface StateValues<Input, Output, State> {
  /** Returns the value that the operation writes if it takes effect, or `null` if it never writes. */
  writtenBy(input: Input, output: Output | undefined): HeldValue | null;
  /** Returns values that the state must hold for the operation to return `output`. The list may be incomplete. */
  neededBy(input: Input, output: Output): readonly HeldValue[];
  /** True if `state` holds `value`. */
  isHeld(state: State, value: HeldValue): boolean;
}

/**
 * A sequential specification. All functions must be pure, and states immutable: `step` returns either a new state or
 * the same one.
 */
export interface Model<Input, Output, State> {
  /** The name shown in explanations. */
  readonly name: string;
  /** Returns the initial state. */
  initial(): State;
  /**
   * Applies an operation to `state`. Returns `accepted(nextState)` if `input` can return `output` there, and `REJECTED`
   * otherwise. An `output` of `undefined` means that the outcome is unknown: return the state after the operation takes
   * effect, or `REJECTED` if it cannot take effect in this state.
   */
  step(state: State, input: Input, output: Output | undefined): Step<State>;
  /** Returns a cache key. Two states must have the same key if and only if no operation can distinguish them. */
  key(state: State): string | number;
  /**
   * True if an operation with this output never changes the state. The checker drops such an operation if its outcome
   * is unknown, and otherwise linearizes it as early as possible.
   */
  isReadOnly(input: Input, output: Output | undefined): boolean;
  /**
   * True if the operation returns this output in every state, and sets the state (or its part of the state) to a value
   * that does not depend on the previous value. Optional: it speeds up histories with many unknown outcomes.
   */
  isOverwrite?(input: Input, output: Output | undefined): boolean;
  /** Optional: speeds up partitions that span several parts of the state. */
  readonly parts?: StateParts<Input, Output, State>;
  /** Optional: lets the search backtrack early. */
  readonly values?: StateValues<Input, Output, State>;
  /**
   * Returns the time at which the service reports having applied the operation, or `null` if the output has none.
   * `step` must reject an operation if the previous operation has a later time. Optional: it lets the search skip
   * orders that contradict these times.
   */
  appliedAt?(input: Input, output: Output): number | null;
  /**
   * Returns a function that maps each input to an equivalent input. Two inputs are equivalent if none of `operations`
   * could observe the difference. For example, all written values that were never read can be replaced by a single
   * value. Optional: it makes unobserved operations with unknown outcomes interchangeable.
   *
   * With `approximate`, the mapping may also lose information, provided that a linearizable history stays linearizable.
   * A violation is then conclusive, but a valid order is not. The checker uses `approximate` when the exact search is
   * too expensive.
   */
  simplify?(operations: readonly Operation<Input, Output>[], precision: Precision): (input: Input) => Input;
  /**
   * Splits a history such that it is linearizable if and only if every partition is. Failed operations have already
   * been removed. By default, the whole history is one partition.
   */
  partition?(operations: readonly Operation<Input, Output>[]): readonly Partition<Input, Output>[];
  /**
   * Returns simpler histories that are derived from the partition. If the partition is linearizable, each of these
   * histories must be linearizable too. They are checked first, because they are cheaper to check and their violations
   * are easier to read.
   */
  weaken?(partition: Partition<Input, Output>): Iterable<Partition<Input, Output>>;
  /** Describes an operation in a few words. `output` is `undefined` if the outcome is unknown. */
  describe(input: Input, output: Output | undefined): string;
  /** Describes a state in a few words, for the timeline. */
  describeState(state: State): string;
}

/** The result of {@link Model.step} for an output that is impossible in the given state. */
export const REJECTED: { readonly ok: false } = Object.freeze({ ok: false });

/** Returns the result of {@link Model.step} for a valid operation that leads to `state`. */
export function accepted<State>(state: State): Step<State> {
  return { ok: true, state };
}

/**
 * Turns a model of one object into a model of many independent objects, by partitioning the history by key.
 *
 * @param keyOf Returns the key of an input. Inputs may have extra fields for this, which `model` ignores.
 */
export function perKey<Input, Output, State, Keyed extends Input = Input>(
  model: Model<Input, Output, State>,
  keyOf: (input: Keyed) => string,
): Model<Keyed, Output, State> {
  // Safe: `Keyed` has all fields of `Input`. An input from `simplify` may lack the key, but is never passed to `keyOf`.
  const inner = model as unknown as Model<Keyed, Output, State>;
  return {
    ...inner,
    name: `${model.name} per key`,
    partition: (operations) => groupByKey(operations, keyOf),
    describe: (input, output) => `${keyOf(input)}: ${inner.describe(input, output)}`,
  };
}

/** Splits operations into one partition per key, ordered by first use. A helper for {@link Model.partition}. */
export function groupByKey<Input, Output>(
  operations: readonly Operation<Input, Output>[],
  keyOf: (input: Input) => string,
): readonly Partition<Input, Output>[] {
  const groups = new Map<string, Operation<Input, Output>[]>();
  for (const operation of operations) {
    const key = keyOf(operation.input);
    const group = groups.get(key);
    if (group === undefined) {
      groups.set(key, [operation]);
    } else {
      group.push(operation);
    }
  }
  return [...groups].map(([key, group]) => ({ name: `key ${JSON.stringify(key)}`, operations: group }));
}
