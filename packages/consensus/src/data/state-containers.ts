/**
 * Inspects and copies the objects that make up plain data. An inspection covers an object's members, its integrity
 * level (such as frozen or sealed), and whether it shares memory with other binary data.
 */

import { types } from 'node:util';
import { prototypeOf } from '../base/realm.ts';
import {
  bytesOf,
  type ContainerType,
  containerTypeOf,
  extraFieldOf,
  hasHoles,
  type Integrity,
  itemsAndHoles,
  MEMORY_TYPES,
  nameOfClass,
} from './value-format.ts';

/** The integrity levels, in ascending order. The numbers are stored in snapshots. */
export const INTEGRITY = { extensible: 0, nonExtensible: 1, sealed: 2, frozen: 3 } as const;

/** Everything that a snapshot records about one object. */
export interface Inspected {
  /** The kind of container, or `null` for dates, binary data and instances of other classes. */
  readonly type: ContainerType | null;
  readonly integrity: Integrity;
  /** Describes a property that a snapshot would not restore unchanged; `null` if there is none. */
  readonly fault: string | null;
  /** The property names of an object or dictionary, and otherwise `null`. They are kept because listing them is slow. */
  readonly names: readonly string[] | null;
  /** The object itself, or the result of `copyContent`. */
  readonly content: object;
}

/** Returns what a snapshot needs to know about an object, without calling any of its getters. */
export function inspect(value: object): Inspected {
  const type = containerTypeOf(value);
  // A `Map` or `Set` has no properties but guards, so all locked ones are frozen.
  const isLockedCollection = (type === 'map' || type === 'set') && !Object.isExtensible(value);
  const integrity = isLockedCollection ? INTEGRITY.frozen : integrityOf(value);
  const extra = type !== null || types.isDate(value) ? extraFieldOf(value, type) : null;
  const names = type === 'object' || type === 'dictionary' ? Object.getOwnPropertyNames(value) : null;
  const fault =
    extra === null ? fieldFaultOf(value, names, integrity) : `${nameOfClass(value)} with an extra property '${extra}'`;
  return { type, integrity, fault, names, content: value };
}

const LEAF_PROTOTYPES: ReadonlySet<unknown> = new Set(
  [Date, Uint8Array, ...MEMORY_TYPES].map((type) => type.prototype),
);

/**
 * Describes why a snapshot would not restore an object unchanged, or returns `null` if it would. The object's members
 * are not checked. Snapshots and the test kit both use this function as the definition of plain data.
 * @param memory The binary data that has been seen so far in the same state.
 */
export function faultOf(value: object, { type, fault }: Inspected, memory: MemoryRanges): string | null {
  if (fault !== null || type !== null) {
    return fault;
  }
  if (!LEAF_PROTOTYPES.has(prototypeOf(value))) {
    return `an instance of ${nameOfClass(value)}`;
  }
  if (!ArrayBuffer.isView(value) && !types.isArrayBuffer(value)) {
    return null;
  }
  const hasOwnMemory = memory.tryAdd(value);
  return hasOwnMemory ? null : `a ${value.constructor.name} that shares its memory with other data`;
}

/**
 * A copy of a `Map` or `Set` that stores the members in arrays. Filling arrays is ten times as fast as filling a new
 * `Map` or `Set`.
 */
class ListedMembers {
  /** The keys of a `Map`, or `null` for a `Set`. */
  readonly #keys: readonly unknown[] | null;
  readonly #values: readonly unknown[];

  constructor(keys: readonly unknown[] | null, values: readonly unknown[]) {
    this.#keys = keys;
    this.#values = values;
  }

  get size(): number {
    return this.#values.length;
  }

  /** Lists the members of a `Set`, or the keys and then the values of a `Map`, as `listMembers` does. */
  list(): readonly unknown[] {
    return this.#keys?.concat(this.#values) ?? this.#values;
  }

  *[Symbol.iterator](): Generator<unknown, void> {
    for (let at = 0; at < this.#values.length; at += 1) {
      yield this.#keys === null ? this.#values[at] : [this.#keys[at], this.#values[at]];
    }
  }
}

/** Copies one level of an object. The copy of a `Map` or `Set` supports only `size` and iteration. */
export function copyContent({ type, content }: Pick<Inspected, 'type' | 'content'>): object {
  // The casts here and below are safe: `type` identifies the container.
  switch (type) {
    case 'object':
      return { ...content };
    case 'dictionary':
      return Object.assign(Object.create(null), content);
    case 'array': {
      const items = content as readonly unknown[];
      // `slice` may take time proportional to the length of a sparse array.
      return hasHoles(items) ? Object.assign([], items, { length: items.length }) : items.slice();
    }
    case 'map':
      // Call the prototype's methods, because the guards of a `Map` or `Set` would copy every member, or return its view.
      return new ListedMembers([...Map.prototype.keys.call(content)], [...Map.prototype.values.call(content)]);
    case 'set':
      return new ListedMembers(null, [...Set.prototype.values.call(content)]);
    case null:
      return copyLeaf(content);
  }
}

/** Copies a date or binary data. Any other object is returned as it is, because the encoder rejects it. */
function copyLeaf(value: object): object {
  const prototype = prototypeOf(value);
  // The casts are safe: the prototype identifies the class.
  if (prototype === Date.prototype) {
    return new Date(value as Date);
  }
  if (prototype === Uint8Array.prototype) {
    return new Uint8Array(value as Uint8Array);
  }
  const Type = MEMORY_TYPES.find((type) => type.prototype === prototype);
  if (Type === undefined) {
    return value;
  }
  const { buffer } = new Uint8Array(bytesOf(value as ArrayBuffer | ArrayBufferView));
  if (Type === Buffer) {
    return Buffer.from(buffer);
  }
  return Type === ArrayBuffer ? buffer : new Type(buffer);
}

export function isObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null;
}

/** The keys and values of a container that are objects. Calls no getters. */
export function objectsIn(content: object, type: ContainerType | null): object[] {
  switch (type) {
    case 'map':
      return [...Map.prototype.keys.call(content), ...Map.prototype.values.call(content)].filter(isObject);
    case 'set':
      return [...Set.prototype.values.call(content)].filter(isObject);
    case 'array': {
      const items = content as readonly unknown[];
      return (hasHoles(items) ? Object.values(items) : items).filter(isObject);
    }
    case 'object':
    case 'dictionary':
      return Object.keys(content)
        .map((name): unknown => Object.getOwnPropertyDescriptor(content, name)?.value)
        .filter(isObject);
    case null:
      return [];
  }
}

/** True if the members are `[key, value]` pairs. */
export function isKeyed(type: ContainerType): boolean {
  return type === 'map' || type === 'object' || type === 'dictionary';
}

/** Returns the number of members of a container. */
export function sizeOf({ type, names, content }: Inspected): number {
  if (names !== null) {
    return names.length;
  }
  // The casts are safe: a container without names is an array, a `Map` or a `Set`.
  return type === 'array' ? (content as readonly unknown[]).length : (content as ReadonlySet<unknown>).size;
}

/**
 * Iterates over a container, which must not change meanwhile. Yields `[key, value]` pairs for a `Map` or an object, and
 * otherwise the values. The gaps of a sparse array are yielded as `Holes`.
 */
export function membersOf(container: object, type: ContainerType, names: Inspected['names']): Iterable<unknown> {
  if (names !== null) {
    return fieldsOf(container as Readonly<Record<string, unknown>>, names);
  }
  if ((type === 'map' || type === 'set') && !(container instanceof ListedMembers)) {
    return type === 'map' ? Map.prototype.entries.call(container) : Set.prototype.values.call(container);
  }
  const isSparse = type === 'array' && hasHoles(container as readonly unknown[]);
  return isSparse ? itemsAndHoles(container as readonly unknown[]) : (container as Iterable<unknown>);
}

/** Lists the items of an array without holes, the members of a `Set`, or the keys and then the values of a `Map`. */
export function listMembers(container: object, type: 'array' | 'map' | 'set'): readonly unknown[] {
  if (container instanceof ListedMembers) {
    return container.list();
  }
  if (type === 'array') {
    return [...(container as readonly unknown[])];
  }
  return type === 'map'
    ? [...Map.prototype.keys.call(container), ...Map.prototype.values.call(container)]
    : [...Set.prototype.values.call(container)];
}

function* fieldsOf(
  container: Readonly<Record<string, unknown>>,
  names: readonly string[],
): Generator<readonly [string, unknown], void> {
  for (const name of names) {
    yield [name, container[name]];
  }
}

export function integrityOf(value: object): Integrity {
  if (Object.isExtensible(value)) {
    return INTEGRITY.extensible;
  }
  if (Object.isFrozen(value)) {
    return INTEGRITY.frozen;
  }
  return Object.isSealed(value) ? INTEGRITY.sealed : INTEGRITY.nonExtensible;
}

export function setIntegrity(value: object, integrity: Integrity): void {
  if (integrity === INTEGRITY.frozen) {
    Object.freeze(value);
  } else if (integrity === INTEGRITY.sealed) {
    Object.seal(value);
  } else if (integrity === INTEGRITY.nonExtensible) {
    Object.preventExtensions(value);
  }
}

/** Describes a property that a snapshot would not restore unchanged, or returns `null` if there is none. */
function fieldFaultOf(value: object, names: Inspected['names'], integrity: Integrity): string | null {
  if (names === null) {
    return null;
  }
  for (const name of names) {
    const field = Object.getOwnPropertyDescriptor(value, name);
    if (field === undefined) {
      continue;
    }
    if (!('value' in field)) {
      return `a getter or setter '${name}'`;
    }
    if (!field.enumerable) {
      return `a non-enumerable property '${name}'`;
    }
    const shouldBeWritable = integrity < INTEGRITY.frozen;
    const shouldBeConfigurable = integrity < INTEGRITY.sealed;
    if (field.writable !== shouldBeWritable || field.configurable !== shouldBeConfigurable) {
      return `a read-only or non-configurable property '${name}'`;
    }
  }
  return null;
}

/** Detects binary values that overlap in memory. A snapshot would restore them as independent copies. */
export class MemoryRanges {
  /** The byte ranges seen so far in each buffer, in ascending order. */
  readonly #ranges = new Map<ArrayBufferLike, [startByte: number, endByte: number][]>();

  /** Records the value's byte range. Returns false if it overlaps a range that was added earlier. */
  tryAdd(memory: ArrayBuffer | ArrayBufferView): boolean {
    const isView = ArrayBuffer.isView(memory);
    const buffer = isView ? memory.buffer : memory;
    const start = isView ? memory.byteOffset : 0;
    const end = start + memory.byteLength;
    if (start === end) {
      return true;
    }
    const ranges = this.#ranges.get(buffer);
    if (ranges === undefined) {
      this.#ranges.set(buffer, [[start, end]]);
      return true;
    }
    const next = firstEndingAfter(ranges, start);
    const nextStart = ranges[next]?.[0];
    const overlapsNext = nextStart !== undefined && nextStart < end;
    if (overlapsNext) {
      return false;
    }
    ranges.splice(next, 0, [start, end]);
    return true;
  }

  clear(): void {
    this.#ranges.clear();
  }
}

/** The position of the first range that ends after `start`. */
function firstEndingAfter(ranges: readonly (readonly [number, number])[], start: number): number {
  let [low, high] = [0, ranges.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    const middleEnd = ranges[middle]?.[1] ?? 0;
    if (middleEnd > start) {
      high = middle;
    } else {
      low = middle + 1;
    }
  }
  return low;
}

/**
 * The members of the containers that the caller has already traversed, keyed by container. These lists are reused
 * because listing 10^5 properties takes 100 ms.
 */
export type KnownMembers = ReadonlyMap<unknown, readonly unknown[]>;
