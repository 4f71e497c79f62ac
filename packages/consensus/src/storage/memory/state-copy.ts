/**
 * Copies the mutable levels of a state, so that applies can resume while a snapshot is encoded. Deeper values are
 * immutable and are shared by reference. The copy is small (16 bytes per `Map` entry), so applies pause only briefly.
 */
import { type ContainerType, containerTypeOf, extraFieldOf, type Integrity } from '../../codec/value-format.ts';
import { ObjectMap } from '../../codec/value-writer.ts';
import type { Timers } from '../../ports/clock.ts';
import { fieldFaultOf, integrityOf, keysOf, sizeOf, valuesOf } from './state-containers.ts';

/** The number of references to copy before yielding to the event loop. That takes about a millisecond. */
const STEP_VALUES = 16_384;
const COLUMN_PART_VALUES = 4096;

/**
 * The largest container that is copied with spread syntax. A spread is ten times as fast as a loop but cannot be
 * interrupted; this many references take about 7 ms.
 */
const SPREAD_VALUES_MAX = 2 ** 20;
const SPREAD_SPEED = 10;

/** Without `mutableLevels`, a state with more containers than this is encoded directly instead of being copied. */
const CONTAINERS_MAX = 1000;

/** The copies, keyed by the original containers. */
export type StateCopies = ObjectMap<CopiedContainer>;

/**
 * Copies the mutable containers of a state. Returns `null` if applies must pause during the encoding instead: either
 * the state has more than primitive values in a few containers, or it has a value that a snapshot cannot hold.
 * @param mutableLevels The number of container levels that applies may modify in place, or `null` for all levels.
 */
export function* copyState(state: unknown, mutableLevels: number | null): Steps<StateCopies | null> {
  const copier = new StateCopier(mutableLevels);
  // Breadth-first, so that a container with several paths is copied if its shortest path is within the limit.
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

  /** Copies one container and adds the objects in it to `children`. Returns false if the state cannot be copied. */
  *tryCopy(value: object, children: object[] | null): Steps<boolean> {
    if (this.copies.get(value) !== undefined) {
      return true;
    }
    const type = containerTypeOf(value);
    // A date or binary data. With `mutableLevels` it is immutable and can be shared; without, it may change.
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

  /** Counts copied references, and yields after every `STEP_VALUES`. */
  *#count(values: number): Steps<void> {
    this.#valuesLeft -= 1 + values;
    if (this.#valuesLeft <= 0) {
      this.#valuesLeft = STEP_VALUES;
      yield;
    }
  }
}

/**
 * True if the first values already exceed `CONTAINERS_MAX`. This check avoids a copy that would be abandoned anyway:
 * copying a million object references blocks the event loop for 100 ms.
 */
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

/** References to the keys or values of a container, split into lists so that no large array has to be regrown. */
export type Column = readonly (readonly unknown[])[];

/** The contents of a container at the time of the copy. The encoder reads it instead of the live container. */
export interface CopiedContainer {
  readonly type: ContainerType;
  readonly integrity: Integrity;
  /** Split in the same way as `values`. `null` for a `Set` or an array. */
  readonly keys: Column | null;
  /** For an array, this includes its `Holes`. */
  readonly values: Column;
}

/** Yields `[key, value]` pairs for a keyed container, otherwise the values. */
export function* membersOfCopy({ keys, values }: CopiedContainer): Generator<unknown, void> {
  for (const [part, list] of values.entries()) {
    const names = keys?.[part];
    for (let at = 0; at < list.length; at += 1) {
      yield names === undefined ? list[at] : [names[at], list[at]];
    }
  }
}

/** A long computation that yields wherever the event loop may run. */
export type Steps<Result> = Generator<void, Result, void>;

/** Resolves in the next event-loop tick, after pending I/O has been processed. */
function nextTurn(timers: Timers): Promise<void> {
  return new Promise((resolve) => timers.scheduleImmediate(resolve));
}

/** Runs the first step immediately, and one further step per event-loop tick. */
export async function runInSteps<Result>(work: Steps<Result>, timers: Timers): Promise<Result> {
  for (;;) {
    const step = work.next();
    if (step.done === true) {
      return step.value;
    }
    await nextTurn(timers);
  }
}
