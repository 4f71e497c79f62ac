/**
 * Tracks the *open* operations of a search. Their outcome is unknown, so they may be placed in the order at any time
 * after their call, or never. Three reductions keep large numbers of them tractable, and none of them loses a
 * linearization:
 *
 * - Operations with equal inputs are interchangeable, so they are used in call order.
 * - An open operation is only useful if the next operation on the same part of the state (such as the same key) depends
 *   on it. An *overwrite* has the same effect in every state, so the overwrites that make a given operation possible
 *   are computed only once.
 * - Suppose that two orders place the same other operations and reach the same state. If the first order uses a subset
 *   of the second order's open operations, the second order need not be explored (see `Visited`).
 */
import type { Model } from '../model.ts';
import type { Item } from './item.ts';
import { NO_STATE, type PartTable, SEVERAL_PARTS, type StepArgs, type Transitions } from './transitions.ts';

/** Open operations with equal inputs. */
export interface OpenClass<Input, Output> extends StepArgs<Input, Output> {
  readonly part: number;
  readonly isOverwrite: boolean;
  /** The operations, in call order. */
  readonly items: readonly Item<Input, Output>[];
  /** The position of the first item in the bit set of used operations. The other items follow it. */
  readonly firstBit: number;
}

/** An operation whose output may depend on an open operation. */
export interface Target<Input, Output> extends StepArgs<Input, Output> {
  readonly part: number;
}

export class OpenOperations<Input, Output, State> {
  readonly classes: readonly OpenClass<Input, Output>[];
  /**
   * The indexes of the classes that are not overwrites. Their effect depends on the state, so they may need other open
   * operations.
   */
  readonly sensitive: readonly number[];
  readonly #model: Model<Input, Output, State>;
  readonly #parts: PartTable<Input, Output, State>;
  readonly #transitions: Transitions<Input, Output, State>;
  readonly #taken: Int32Array;
  readonly #bits: Uint32Array;
  readonly #enablers = new Map<Target<Input, Output>, readonly number[]>();
  /** The state after applying each overwriting class to the initial state. `NO_STATE` for other classes. */
  #overwrittenStates: readonly number[] | null = null;

  constructor(
    items: readonly Item<Input, Output>[],
    model: Model<Input, Output, State>,
    parts: PartTable<Input, Output, State>,
    transitions: Transitions<Input, Output, State>,
  ) {
    this.#model = model;
    this.#parts = parts;
    this.#transitions = transitions;
    this.classes = this.#classify(items);
    this.sensitive = [...this.classes.keys()].filter((index) => this.classes[index]?.isOverwrite === false);
    this.#taken = new Int32Array(this.classes.length);
    this.#bits = new Uint32Array(Math.ceil(items.length / 32));
  }

  /** True if the class has an unused operation that was called by `untilAt`. */
  isAvailable(index: number, untilAt: number): boolean {
    const item = this.classes[index]?.items[this.#taken[index] ?? 0];
    return item !== undefined && item.callAt <= untilAt;
  }

  take(index: number): void {
    this.#flip(index, this.#taken[index] ?? 0);
    this.#taken[index] = (this.#taken[index] ?? 0) + 1;
  }

  putBack(index: number): void {
    this.#taken[index] = (this.#taken[index] ?? 0) - 1;
    this.#flip(index, this.#taken[index] ?? 0);
  }

  /** Returns a copy of the bit set of used operations. */
  words(): Uint32Array {
    return this.#bits.slice();
  }

  /**
   * Returns the classes of overwrites after which the target can produce its output. The list is empty if the target is
   * itself an overwrite, and so is possible in every state.
   */
  enablersOf(target: Target<Input, Output>): readonly number[] {
    let enablers = this.#enablers.get(target);
    if (enablers === undefined) {
      enablers = this.#isOverwrite(target) ? [] : this.#findEnablers(target);
      this.#enablers.set(target, enablers);
    }
    return enablers;
  }

  /**
   * Computes `enablersOf`. It includes classes that are used up or not called yet, so that the result can be cached.
   */
  #findEnablers(target: Target<Input, Output>): readonly number[] {
    this.#overwrittenStates ??= this.classes.map((openClass) =>
      openClass.isOverwrite ? this.#transitions.step(this.#transitions.initialId, openClass) : NO_STATE,
    );
    const enablers: number[] = [];
    for (const [index, stateId] of this.#overwrittenStates.entries()) {
      if (stateId !== NO_STATE && this.#enables(index, stateId, target)) {
        enablers.push(index);
      }
    }
    return enablers;
  }

  #enables(index: number, stateId: number, target: Target<Input, Output>): boolean {
    const { input, output, part } = target;
    const ownPart = this.classes[index]?.part;
    if (part !== SEVERAL_PARTS) {
      return part === ownPart && this.#transitions.step(stateId, target) !== NO_STATE;
    }
    if (output === undefined) {
      return false;
    }
    const differing = this.#parts.differences(this.#transitions.stateOf(stateId), input, output);
    return !differing.includes(ownPart ?? null);
  }

  #classify(items: readonly Item<Input, Output>[]): readonly OpenClass<Input, Output>[] {
    const groups = new Map<string, Item<Input, Output>[]>();
    for (const item of items.toSorted((a, b) => a.callAt - b.callAt)) {
      const key = JSON.stringify([item.input, item.output]);
      const group = groups.get(key);
      if (group === undefined) {
        groups.set(key, [item]);
      } else {
        group.push(item);
      }
    }
    const classes: OpenClass<Input, Output>[] = [];
    let firstBit = 0;
    for (const group of groups.values()) {
      const [first] = group;
      if (first === undefined) {
        continue;
      }
      const { output, input } = first;
      const isOverwrite = this.#isOverwrite({ input, output });
      const part = this.#parts.numberOf(input);
      classes.push({ input, output, part, isOverwrite, items: group, firstBit });
      firstBit += group.length;
    }
    return classes;
  }

  #isOverwrite({ input, output }: StepArgs<Input, Output>): boolean {
    return this.#model.isOverwrite?.(input, output) ?? false;
  }

  #flip(index: number, position: number): void {
    const bit = (this.classes[index]?.firstBit ?? 0) + position;
    this.#bits[bit >>> 5] = (this.#bits[bit >>> 5] ?? 0) ^ (1 << (bit & 31));
  }
}
