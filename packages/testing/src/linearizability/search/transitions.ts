/**
 * Memoizes the model. States, and parts of the state such as keys, get integer IDs, so that each step is computed once
 * and compared cheaply.
 */
import type { Model } from '../model.ts';
import { LimitError, limitReached, type SearchLimits } from './limits.ts';

/** The state ID for an output that the model rejects. */
export const NO_STATE = -1;

/** The fields of an operation that a step depends on. */
export interface StepArgs<Input, Output> {
  readonly input: Input;
  readonly output: Output | undefined;
}

/** Maximum number of memoized steps. The memo is cleared when it is full. */
const KNOWN_STEPS_MAX = 1_000_000;

/** The number of steps between two checks of the limits. A check may read the clock, so it is done rarely. */
const STEPS_PER_LIMIT_CHECK = 4096;

export class Transitions<Input, Output, State> {
  readonly initialId: number;
  readonly #model: Model<Input, Output, State>;
  readonly #states: State[] = [];
  readonly #ids = new Map<string | number, number>();
  /** For each operation, maps the state before it to the state after it. */
  #known = new Map<StepArgs<Input, Output>, Map<number, number>>();
  readonly #limits: SearchLimits;
  #knownSteps = 0;
  #steps = 0;

  constructor(model: Model<Input, Output, State>, limits: SearchLimits) {
    this.#model = model;
    this.#limits = limits;
    this.initialId = this.#idOf(model.initial());
  }

  /** Number of steps requested, including memoized ones. */
  get steps(): number {
    return this.#steps;
  }

  /** Number of distinct states seen. */
  get states(): number {
    return this.#states.length;
  }

  /**
   * Returns the state after the operation, or `NO_STATE`. Operations are memoized by object identity.
   *
   * @throws LimitError if a periodic check finds that a limit is exceeded.
   */
  step(stateId: number, args: StepArgs<Input, Output>): number {
    this.#steps += 1;
    if (this.#steps % STEPS_PER_LIMIT_CHECK === 0) {
      this.#checkLimits();
    }
    const memo = this.#knownOf(args);
    const known = memo.get(stateId);
    if (known !== undefined) {
      return known;
    }
    const step = this.#model.step(this.stateOf(stateId), args.input, args.output);
    const after = step.ok ? this.#idOf(step.state) : NO_STATE;
    memo.set(stateId, after);
    this.#knownSteps += 1;
    return after;
  }

  /**
   * Throws if a limit is exceeded. The search checks the limits too, but one of its iterations can take many steps if
   * many operations have an unknown outcome.
   */
  #checkLimits(): void {
    const limit = limitReached({ steps: this.#steps, cacheEntries: this.states }, this.#limits);
    if (limit !== null) {
      throw new LimitError(limit);
    }
  }

  stateOf(stateId: number): State {
    // Safe: IDs are positions in the list. The state itself may be `undefined`.
    return this.#states[stateId] as State;
  }

  #knownOf(args: StepArgs<Input, Output>): Map<number, number> {
    if (this.#knownSteps >= KNOWN_STEPS_MAX) {
      this.#known = new Map();
      this.#knownSteps = 0;
    }
    let known = this.#known.get(args);
    if (known === undefined) {
      known = new Map();
      this.#known.set(args, known);
    }
    return known;
  }

  #idOf(state: State): number {
    const key = this.#model.key(state);
    const known = this.#ids.get(key);
    if (known !== undefined) {
      return known;
    }
    const id = this.#states.length;
    this.#ids.set(key, id);
    this.#states.push(state);
    return id;
  }
}

/** The part number of an operation that reads several parts. */
export const SEVERAL_PARTS = -1;

/** Numbers the parts of the state that a partition's operations access. Without `Model.parts`, there is one part. */
export class PartTable<Input, Output, State> {
  readonly #parts: Model<Input, Output, State>['parts'];
  readonly #ids = new Map<string, number>();

  constructor(model: Model<Input, Output, State>) {
    this.#parts = model.parts;
  }

  /** Returns the number of the part that `input` accesses, assigning one if the part is new. */
  numberOf(input: Input): number {
    const part = this.#parts === undefined ? '' : this.#parts.partOf(input);
    if (part === null) {
      return SEVERAL_PARTS;
    }
    const known = this.#ids.get(part);
    if (known !== undefined) {
      return known;
    }
    const id = this.#ids.size;
    this.#ids.set(part, id);
    return id;
  }

  /** Number of parts accessed by single-part operations. */
  get count(): number {
    return this.#ids.size;
  }

  /**
   * Returns the parts that differ from the output of a multi-part read. A `null` element is a part that no operation
   * changes, which makes the read impossible.
   */
  differences(state: State, input: Input, output: Output): readonly (number | null)[] {
    const parts = this.#parts?.differences(state, input, output) ?? [];
    return parts.map((part) => this.#ids.get(part) ?? null);
  }
}
