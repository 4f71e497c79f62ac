/**
 * Copies as much of a state as applies may change in place, in frames. What lies below is taken by reference: it stays
 * as it is. So little is copied that applies can wait for it: 16 bytes for each entry of a `Map`.
 */
import { type ContainerType, containerTypeOf, extraFieldOf, type Integrity } from '../../codec/value-format.ts';
import { ObjectMap } from '../../codec/value-writer.ts';
import type { Timers } from '../../ports/clock.ts';
import { fieldFaultOf, integrityOf, keysOf, sizeOf, valuesOf } from './state-containers.ts';

/** References that are copied in one frame. In a loop that takes about a millisecond. */
const STEP_VALUES = 16_384;
const COLUMN_PART_VALUES = 4096;

/** A spread is ten times as fast as a loop, but can't be interrupted: so many references take it some 7 ms. */
const SPREAD_VALUES_MAX = 2 ** 20;
const SPREAD_SPEED = 10;

/** A state of more containers than these is not worth copying as a whole. */
const CONTAINERS_MAX = 1000;

/** By what they are copies of. */
export type StateCopies = ObjectMap<CopiedContainer>;

/**
 * Returns `null` when applies have to wait instead: there is more to copy than primitive values and a few containers, or
 * something that no snapshot can hold.
 * @param mutableLevels How many levels of containers applies may change in place. `null`: all of them.
 */
export function* copyState(state: unknown, mutableLevels: number | null): Steps<StateCopies | null> {
  const copier = new StateCopier(mutableLevels);
  // Level by level: what can be reached in two ways is copied if one of them is short enough.
  let level = objectsIn([state]);
  for (let depth = 1; level.length > 0 && depth <= (mutableLevels ?? Number.POSITIVE_INFINITY); depth += 1) {
    const next: object[] = [];
    for (const value of level) {
      if (!(yield* copier.tryCopy(value, depth === mutableLevels ? null : next))) {
        return null;
      }
    }
    level = next;
  }
  return copier.copies;
}

class StateCopier {
  readonly copies: StateCopies = new ObjectMap();
  readonly #isDeepCopy: boolean;
  #containersLeft: number;
  #valuesLeft = STEP_VALUES;

  constructor(mutableLevels: number | null) {
    this.#isDeepCopy = mutableLevels === null;
    this.#containersLeft = this.#isDeepCopy ? CONTAINERS_MAX : Number.POSITIVE_INFINITY;
  }

  /** Adds the objects in it to `children`. */
  *tryCopy(value: object, children: object[] | null): Steps<boolean> {
    if (this.copies.get(value) !== undefined) {
      return true;
    }
    const type = containerTypeOf(value);
    // A date or binary data: not changed in place by an apply that promised to replace what is in containers.
    if (type === null) {
      return !this.#isDeepCopy;
    }
    const integrity = integrityOf(value);
    this.#containersLeft -= 1;
    if (this.#containersLeft < 0 || (fieldFaultOf(value, type, integrity) ?? extraFieldOf(value, type)) !== null) {
      return false;
    }
    if (this.#isDeepCopy && type === 'map' && beginsWithTooMany(valuesOf(value, type))) {
      return false;
    }
    const isSpread = sizeOf(value, type) <= SPREAD_VALUES_MAX;
    const names = keysOf(value, type);
    const keys = names === null ? null : yield* this.#copyColumn(names, isSpread, children);
    const values = yield* this.#copyColumn(valuesOf(value, type), isSpread, children);
    this.copies.add(value, { type, integrity, keys, values });
    return true;
  }

  *#copyColumn(values: Iterable<unknown>, isSpread: boolean, children: object[] | null): Steps<Column> {
    const column = isSpread ? [[...values]] : yield* this.#takeParts(values);
    if (isSpread) {
      yield* this.#count((column[0]?.length ?? 0) / SPREAD_SPEED);
    }
    if (children !== null) {
      for (const part of column) {
        for (const object of objectsIn(part)) {
          children.push(object);
        }
      }
    }
    return column;
  }

  *#takeParts(values: Iterable<unknown>): Steps<unknown[][]> {
    let part: unknown[] = [];
    const column = [part];
    for (const value of values) {
      if (part.length === COLUMN_PART_VALUES) {
        yield* this.#count(part.length);
        part = [];
        column.push(part);
      }
      part.push(value);
    }
    yield* this.#count(part.length);
    return column;
  }

  /** Counts what was copied, and yields when it was enough for one frame. */
  *#count(values: number): Steps<void> {
    this.#valuesLeft -= 1 + values;
    if (this.#valuesLeft <= 0) {
      this.#valuesLeft = STEP_VALUES;
      yield;
    }
  }
}

/** Tells early what copying would find out: a million references to objects stop the event loop for 100 ms. */
function beginsWithTooMany(values: Iterable<unknown>): boolean {
  const first: unknown[] = [];
  for (const value of values) {
    if (first.push(value) > CONTAINERS_MAX) {
      break;
    }
  }
  return new Set(objectsIn(first)).size > CONTAINERS_MAX;
}

function objectsIn(values: readonly unknown[]): object[] {
  return values.filter((value) => typeof value === 'object' && value !== null) as object[];
}

/** The members of a container, by reference, in lists of bounded length: a long one would be moved as it grows. */
export type Column = readonly (readonly unknown[])[];

/** Read in the place of the container, which may have changed since. */
export interface CopiedContainer {
  readonly type: ContainerType;
  readonly integrity: Integrity;
  /** Divided as the values are; `null` for a `Set` and an array. */
  readonly keys: Column | null;
  /** Of an array also its `Holes`. */
  readonly values: Column;
}

/** `[key, value]` of a keyed container, else the values. */
export function* membersOfCopy({ keys, values }: CopiedContainer): Generator<unknown, void> {
  for (const [part, list] of values.entries()) {
    const names = keys?.[part];
    for (let at = 0; at < list.length; at += 1) {
      yield names === undefined ? list[at] : [names[at], list[at]];
    }
  }
}

/** Work that yields wherever the event loop may have its turn. */
export type Steps<Result> = Generator<void, Result, void>;

/** Resolves when the I/O that waits has been read. */
function nextTurn(timers: Timers): Promise<void> {
  return new Promise((resolve) => timers.scheduleImmediate(resolve));
}

/** Runs the first frame at once, and one in each turn after that. */
export async function runInSteps<Result>(work: Steps<Result>, timers: Timers): Promise<Result> {
  for (;;) {
    const step = work.next();
    if (step.done === true) {
      return step.value;
    }
    await nextTurn(timers);
  }
}
