/**
 * Copies as much of a state as applies may change in place, in pieces. What lies below is taken by reference: it stays
 * as it is. So little is copied that applies can wait for it: 16 bytes for each entry of a `Map`.
 */
import { ObjectMap } from '../../codec/object-map.ts';
import { containerTypeOf, extraFieldOf } from '../../codec/plain-data.ts';
import type { Column, CopiedContainer } from './copied-container.ts';
import { keysOf, sizeOf, valuesOf } from './state-containers.ts';
import { fieldFaultOf, integrityOf } from './state-objects.ts';
import type { Pieces } from './state-turns.ts';

/** References that are copied in one piece. In a loop that takes about a millisecond. */
const PIECE_VALUES = 16_384;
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
export function* copyState(state: unknown, mutableLevels: number | null): Pieces<StateCopies | null> {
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
  readonly #isWhole: boolean;
  #containersLeft: number;
  #valuesLeft = PIECE_VALUES;

  constructor(mutableLevels: number | null) {
    this.#isWhole = mutableLevels === null;
    this.#containersLeft = this.#isWhole ? CONTAINERS_MAX : Number.POSITIVE_INFINITY;
  }

  /** Adds the objects in it to `within`. */
  *tryCopy(value: object, within: object[] | null): Pieces<boolean> {
    if (this.copies.get(value) !== undefined) {
      return true;
    }
    const type = containerTypeOf(value);
    // A date or binary data: not changed in place by an apply that promised to replace what is in containers.
    if (type === null) {
      return !this.#isWhole;
    }
    const integrity = integrityOf(value);
    this.#containersLeft -= 1;
    if (this.#containersLeft < 0 || (fieldFaultOf(value, type, integrity) ?? extraFieldOf(value, type)) !== null) {
      return false;
    }
    if (this.#isWhole && type === 'map' && beginsWithTooMany(valuesOf(value, type))) {
      return false;
    }
    const isSpread = sizeOf(value, type) <= SPREAD_VALUES_MAX;
    const names = keysOf(value, type);
    const keys = names === null ? null : yield* this.#copyColumn(names, isSpread, within);
    const values = yield* this.#copyColumn(valuesOf(value, type), isSpread, within);
    this.copies.add(value, { type, integrity, keys, values });
    return true;
  }

  *#copyColumn(values: Iterable<unknown>, isSpread: boolean, within: object[] | null): Pieces<Column> {
    const column = isSpread ? [[...values]] : yield* this.#takeParts(values);
    if (isSpread) {
      yield* this.#count((column[0]?.length ?? 0) / SPREAD_SPEED);
    }
    if (within !== null) {
      for (const part of column) {
        for (const object of objectsIn(part)) {
          within.push(object);
        }
      }
    }
    return column;
  }

  *#takeParts(values: Iterable<unknown>): Pieces<unknown[][]> {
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

  /** Counts what was copied, and yields when it was enough for one piece. */
  *#count(values: number): Pieces<void> {
    this.#valuesLeft -= 1 + values;
    if (this.#valuesLeft <= 0) {
      this.#valuesLeft = PIECE_VALUES;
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
