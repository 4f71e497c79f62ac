/**
 * The encoding of plain data: MessagePack, with extension types for the values that only JavaScript has. Numbers are
 * big-endian, as in MessagePack. An extension number is never reused.
 *
 * ```text
 *   null, booleans, numbers, strings  as in MessagePack; a number that is not a 32-bit integer as float 64
 *   plain object                      a map with string keys
 *   array without holes               an array
 *   Uint8Array                        a bin
 *   all other values                  an extension
 * ```
 *
 * Each value begins with one of these MessagePack tags:
 *
 * ```text
 *   00..7f, e0..ff  an integer from -32 to 127    c0, c2, c3  null, false, true
 *   80..8f, df      a map                         c6          a bin
 *   90..9f, dd      an array                      cb, d2      a float 64, a 32-bit integer
 *   a0..bf, d9, db  a string                      d4, d6, d7  an extension of 1, 4 or 8 bytes
 *                                                 c9          an extension of any length
 * ```
 *
 * Objects are numbered in the order in which they begin. A repeated object is encoded as a reference to its number.
 * A new type must also be added to `check-expansion.ts`, which otherwise refuses it in the requests of clients.
 */
import { isDeepStrictEqual, types } from 'node:util';
import { prototypeOf } from '../base/realm.ts';

/** The extension types, with the content of each. */
export const EXT = {
  /** One zero byte. */
  undefined: 0,
  /** Two's complement, of any length. */
  bigint: 1,
  /** Milliseconds since 1970 as float 64; NaN for an invalid date. */
  date: 2,
  /** UTF-16, little-endian: a string with a lone surrogate, which UTF-8 cannot represent. */
  utf16: 3,
  /** u32: the number of an earlier object. */
  reference: 4,
  /** The type of the binary data (an index into `MEMORY_TYPES`), then its bytes. */
  memory: 5,
  /** Alternating keys and values. */
  map: 6,
  /** The members. */
  set: 7,
  /** An object without a prototype: alternating names and values. */
  dictionary: 8,
  /** A sparse array: its items, with a `holes` extension for each gap. */
  sparse: 9,
  /** u32: the number of consecutive holes. Only inside a sparse array. */
  holes: 10,
  /** An `Integrity` level, then the object that has it. Only in state snapshots. */
  integrity: 11,
  /** An index into `CONTAINER_TYPES`: an empty container whose members follow later. Only in state snapshots. */
  later: 12,
} as const;

/** A container of plain data. `dictionary`: an object without a prototype. */
export type ContainerType = 'object' | 'array' | 'map' | 'set' | 'dictionary';

export const CONTAINER_TYPES: readonly ContainerType[] = ['object', 'array', 'map', 'set', 'dictionary'];

interface MemoryType {
  new (memory: ArrayBuffer): ArrayBuffer | ArrayBufferView;
  readonly prototype: object;
}

/** The types of binary data. The encoding stores an index into this list, so add new types only at the end. */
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
  Float16Array,
];

/** The integrity level of an object: 0 is extensible, 1 is non-extensible, 2 is sealed, 3 is frozen. */
export type Integrity = 0 | 1 | 2 | 3;

/** Restrictions that the writer and the reader enforce in addition to the format. */
export interface ValueRules {
  /** The maximum nesting depth. It is fixed so that the result does not depend on a node's stack size. */
  readonly depthMax: number;
  /** True if objects may have a field named `__proto__`. Copying such a field by assignment changes the prototype. */
  readonly allowsProto: boolean;
}

/** The rules for requests. Their depth limit is lower, because applications nest requests inside their state. */
export const REQUEST_RULES: ValueRules = Object.freeze({ depthMax: 256, allowsProto: false });

/** The rules for responses and states. */
export const VALUE_RULES: ValueRules = Object.freeze({ depthMax: 512, allowsProto: true });

/**
 * The longest array that is checked for extra properties by listing its keys. For a longer array, it is faster to
 * compare the array with a copy, which lacks such properties.
 */
const LISTED_ITEMS_MAX = 64;

/** Represents a run of holes in a sparse array. */
export class Holes {
  readonly count: number;

  constructor(count: number) {
    this.count = count;
  }
}

/** Returns the container type of `value`, or `null` if it is not a plain-data container. */
export function containerTypeOf(value: object): ContainerType | null {
  const prototype = prototypeOf(value);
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

/**
 * Returns the name of a property that encoding would lose, such as a symbol key or an array's named property; or
 * `null`.
 */
export function extraFieldOf(value: object, type: ContainerType | null): string | null {
  const symbols = Object.getOwnPropertySymbols(value);
  // A Map or Set of the state may have its own iterator method (see collection-guards.ts).
  const symbol = type === 'map' || type === 'set' ? symbols.find((name) => name !== Symbol.iterator) : symbols[0];
  if (symbol !== undefined) {
    return String(symbol);
  }
  if (type === 'object' || type === 'dictionary') {
    return null;
  }
  return type === 'array' ? extraFieldOfArray(value as readonly unknown[]) : (Object.keys(value)[0] ?? null);
}

function extraFieldOfArray(array: readonly unknown[]): string | null {
  // This shortcut excludes sparse arrays, because copying one may take time proportional to its length.
  const isLongAndDense = array.length > LISTED_ITEMS_MAX && !array.includes(undefined);
  if (isLongAndDense && isDeepStrictEqual(array, array.slice())) {
    return null;
  }
  // `Object.keys` lists named properties after the indexes.
  const last = Object.keys(array).at(-1);
  return last === undefined || isItem(last, array.length) ? null : last;
}

function isItem(name: string, length: number): boolean {
  // `list[-1]` and `list[1.5]` are named properties, not items.
  const index = Number(name) >>> 0;
  return index < length && String(index) === name;
}

export function hasHoles(array: readonly unknown[]): boolean {
  return array.includes(undefined) && Object.keys(array).length < array.length;
}

/** Yields the items of a sparse array, and a `Holes` for each gap. The array must not change during the iteration. */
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
  if (types.isUint8Array(memory)) {
    // Reading the `buffer` of a small typed array would make V8 move its contents off the heap.
    return memory;
  }
  return ArrayBuffer.isView(memory)
    ? new Uint8Array(memory.buffer, memory.byteOffset, memory.byteLength)
    : new Uint8Array(memory);
}
