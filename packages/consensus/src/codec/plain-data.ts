/** Tells plain data from what only looks like it: fields that no encoding would see, holes, classes. */
import { isDeepStrictEqual } from 'node:util';
import type { ContainerType } from './value-format.ts';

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
