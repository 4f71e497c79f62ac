/**
 * Prunes the search when it overwrites a value that an operation still has to read.
 *
 * An operation is *placed* once the search has added it to the order. *Required* operations must be placed, and *open*
 * operations, whose outcome is unknown, may be left out.
 */
import type { HeldValue, Model, StateValues } from '../model.ts';
import type { StepArgs } from './transitions.ts';

/** A value, with counts of its remaining writers and readers. */
export interface Watched {
  readonly value: HeldValue;
  /** Number of unplaced operations, required or open, that write the value. */
  writers: number;
  /** Number of unplaced required operations that need the value. */
  readers: number;
}

interface Effects {
  readonly written: Watched | null;
  readonly needed: readonly Watched[];
}

/** Counts the remaining writers and readers of each value. */
export class Lookahead<Input, Output, State> {
  readonly #values: StateValues<Input, Output, State> | undefined;
  readonly #watched = new Map<string, Watched>();
  readonly #effects = new Map<StepArgs<Input, Output>, Effects>();
  /** Values that have readers left but no writers, so the state must keep them. */
  readonly #endangered = new Set<Watched>();

  constructor(model: Model<Input, Output, State>) {
    this.#values = model.values;
  }

  /** Registers an unplaced operation. Call it once per operation. */
  expect(args: StepArgs<Input, Output>, isRequired: boolean): void {
    if (this.#values === undefined) {
      return;
    }
    let effects = this.#effects.get(args);
    if (effects === undefined) {
      effects = this.#effectsOf(args, isRequired, this.#values);
      this.#effects.set(args, effects);
    }
    this.#change(effects, 1);
  }

  /** Records that an operation was placed. */
  place(args: StepArgs<Input, Output>): void {
    this.#change(this.#effects.get(args), -1);
  }

  /** Undoes `place`. */
  putBack(args: StepArgs<Input, Output>): void {
    this.#change(this.#effects.get(args), 1);
  }

  /**
   * Returns a value that an unplaced operation needs, but that `state` lacks and no unplaced operation writes. Returns
   * `null` if there is none.
   */
  missing(state: State): Watched | null {
    for (const watched of this.#endangered) {
      if (this.#values?.isHeld(state, watched.value) === false) {
        return watched;
      }
    }
    return null;
  }

  isReader(args: StepArgs<Input, Output>, watched: Watched): boolean {
    return this.#effects.get(args)?.needed.includes(watched) === true;
  }

  #effectsOf(
    { input, output }: StepArgs<Input, Output>,
    isRequired: boolean,
    values: StateValues<Input, Output, State>,
  ): Effects {
    const written = values.writtenBy(input, output);
    const needed = isRequired && output !== undefined ? values.neededBy(input, output) : [];
    return {
      written: written === null ? null : this.#watch(written),
      needed: needed.map((value) => this.#watch(value)),
    };
  }

  #watch(value: HeldValue): Watched {
    const key = JSON.stringify([value.part, value.value]);
    let watched = this.#watched.get(key);
    if (watched === undefined) {
      watched = { value, writers: 0, readers: 0 };
      this.#watched.set(key, watched);
    }
    return watched;
  }

  #change(effects: Effects | undefined, by: 1 | -1): void {
    if (effects === undefined) {
      return;
    }
    if (effects.written !== null) {
      effects.written.writers += by;
      this.#updateEndangered(effects.written);
    }
    for (const watched of effects.needed) {
      watched.readers += by;
      this.#updateEndangered(watched);
    }
  }

  #updateEndangered(watched: Watched): void {
    if (watched.readers > 0 && watched.writers === 0) {
      this.#endangered.add(watched);
    } else {
      this.#endangered.delete(watched);
    }
  }
}
