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
