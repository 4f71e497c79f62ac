/**
 * How plain data is written: as MessagePack, with extension types for what JavaScript has beyond it. Numbers are
 * big-endian as there; none of these is ever reused.
 *
 * ```text
 *   null, booleans, numbers, texts    as in MessagePack; a number that is no 32-bit integer as float 64
 *   plain object                      a map with texts as keys
 *   array without holes               an array
 *   Uint8Array                        a bin
 *   all else                          an extension
 * ```
 *
 * Objects are counted as they begin. An object that occurs again is written as the number of its first occurrence.
 */
import { isDeepStrictEqual } from 'node:util';

/** Extension types. What they hold is said behind each. */
export const EXT = {
  /** A byte of 0. */
  undefined: 0,
  /** Two's complement, of any length. */
  bigint: 1,
  /** Milliseconds since 1970 as float 64; NaN for an invalid date. */
  date: 2,
  /** UTF-16, little-endian: a text with half of a surrogate pair, which UTF-8 can't represent. */
  utf16: 3,
  /** u32: the number of an object that began before. */
  reference: 4,
  /** What kind of view (a position in `MEMORY_TYPES`), then its bytes. */
  memory: 5,
  /** Keys and values in turn. */
  map: 6,
  /** The members. */
  set: 7,
  /** An object without a prototype: names and values in turn. */
  dictionary: 8,
  /** An array with holes: the items, and holes in their places. */
  sparse: 9,
  /** u32: so many holes, one after the other. Only inside an array with holes. */
  holes: 10,
  /** An `Integrity`, then the object that has it. Only in states. */
  integrity: 11,
  /** A `ContainerType` (its position in `CONTAINER_TYPES`): it is empty here, its members follow later. */
  later: 12,
} as const;

/** A container of plain data. `dictionary`: an object without a prototype. */
export type ContainerType = 'object' | 'array' | 'map' | 'set' | 'dictionary';

export const CONTAINER_TYPES: readonly ContainerType[] = ['object', 'array', 'map', 'set', 'dictionary'];

interface MemoryType {
  new (memory: ArrayBuffer): ArrayBuffer | ArrayBufferView;
  readonly prototype: object;
}

/** Kinds of binary data. Positions are written: only ever add at the end. */
export const MEMORY_TYPES: readonly MemoryType[] = [
  Buffer,
  ArrayBuffer,
  DataView,
  Int8Array,
  Uint8ClampedArray,
  Int16Array,
  Uint16Array,
  Int32Array,
  Uint32Array,
  Float32Array,
  Float64Array,
  BigInt64Array,
  BigUint64Array,
];

/** What can't be done with an object any more: 1 takes no new fields, 2 is sealed, 3 is frozen. */
export type Integrity = 0 | 1 | 2 | 3;

/** What may be written and read besides the format. */
export interface ValueRules {
  /** The maximum nesting, so that a node with a smaller stack can read whatever another can. */
  readonly depthMax: number;
  /** May plain objects have a field named `__proto__`? Copied by assignment it would change the prototype. */
  readonly allowsProto: boolean;
}

/** Requests get a lower limit, since applications nest them inside their state. */
export const REQUEST_RULES: ValueRules = Object.freeze({ depthMax: 256, allowsProto: false });

/** The rules for responses and states. */
export const VALUE_RULES: ValueRules = Object.freeze({ depthMax: 512, allowsProto: true });

/** Tells plain data from what only looks like it: fields that no encoding would see, holes, classes. */

/** Listing the names of a longer array takes longer than comparing it with a copy. */
const LISTED_ITEMS_MAX = 64;

/** Stands for a run of holes in an array. */
export class Holes {
  readonly count: number;

  constructor(count: number) {
    this.count = count;
  }
}

/** `null` unless the value is a plain-data container. */
export function containerTypeOf(value: object): ContainerType | null {
  const prototype: unknown = Object.getPrototypeOf(value);
  switch (prototype) {
    case Object.prototype:
      return 'object';
    case Array.prototype:
      return Array.isArray(value) ? 'array' : null;
    case Map.prototype:
      return 'map';
    case Set.prototype:
      return 'set';
    case null:
      return 'dictionary';
    default:
      return null;
  }
}

/** The name of a field that an array or another object has besides its members, as it is shown; `null` for none. */
export function extraFieldOf(value: object, type: ContainerType | null): string | null {
  const symbol = Object.getOwnPropertySymbols(value)[0];
  if (symbol !== undefined) {
    return String(symbol);
  }
  if (type === 'object' || type === 'dictionary') {
    return null;
  }
  return type === 'array' ? extraFieldOfArray(value as readonly unknown[]) : (Object.keys(value)[0] ?? null);
}

function extraFieldOfArray(array: readonly unknown[]): string | null {
  // Only without holes: copying a sparse array may take time proportional to its length.
  if (array.length > LISTED_ITEMS_MAX && !array.includes(undefined) && isDeepStrictEqual(array, array.slice())) {
    return null;
  }
  // Names come after numbers.
  const last = Object.keys(array).at(-1);
  return last === undefined || isItem(last, array.length) ? null : last;
}

function isItem(name: string, length: number): boolean {
  // `list[-1]` and `list[1.5]` are fields like any other.
  const index = Number(name) >>> 0;
  return index < length && String(index) === name;
}

export function hasHoles(array: readonly unknown[]): boolean {
  return array.includes(undefined) && Object.keys(array).length < array.length;
}

/** The items of an array with holes, and the holes. It must not change while they are read. */
export function* itemsAndHoles(array: readonly unknown[]): Generator<unknown, void> {
  let next = 0;
  for (const name of Object.keys(array)) {
    const index = Number(name);
    if (index > next) {
      yield new Holes(index - next);
    }
    yield array[index];
    next = index + 1;
  }
  if (array.length > next) {
    yield new Holes(array.length - next);
  }
}

export function nameOfClass(value: object): string {
  const { constructor: type } = value;
  return typeof type === 'function' && type.name !== '' ? type.name : 'a class';
}

export function bytesOf(memory: ArrayBuffer | ArrayBufferView): Uint8Array {
  if (memory instanceof Uint8Array) {
    // To ask a small one for its `buffer` would move it out of the heap.
    return memory;
  }
  return ArrayBuffer.isView(memory)
    ? new Uint8Array(memory.buffer, memory.byteOffset, memory.byteLength)
    : new Uint8Array(memory);
}
