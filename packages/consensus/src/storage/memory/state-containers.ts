/** Inspects the containers that make up plain data: their members, their integrity level, and shared memory. */
import { type ContainerType, hasHoles, type Integrity, itemsAndHoles } from '../../codec/value-format.ts';

/** True if the members are `[key, value]` pairs. */
export function isKeyed(type: ContainerType): boolean {
  return type === 'map' || type === 'object' || type === 'dictionary';
}

/** The keys in order, or `null` for a `Set` or an array. The container must not change during the iteration. */
export function keysOf(container: object, type: ContainerType): Iterable<unknown> | null {
  // The casts here and below are safe: `type` identifies the container.
  if (type === 'map') {
    return (container as ReadonlyMap<unknown, unknown>).keys();
  }
  return isKeyed(type) ? Object.keys(container) : null;
}

/** The values in order, including an array's `Holes`. The container must not change during the iteration. */
export function valuesOf(container: object, type: ContainerType): Iterable<unknown> {
  switch (type) {
    case 'array': {
      const items = container as readonly unknown[];
      return hasHoles(items) ? itemsAndHoles(items) : items;
    }
    case 'map':
    case 'set':
      return (container as ReadonlyMap<unknown, unknown> | ReadonlySet<unknown>).values();
    case 'object':
    case 'dictionary':
      return Object.values(container);
  }
}

export function sizeOf(container: object, type: ContainerType): number {
  switch (type) {
    case 'array':
      return (container as readonly unknown[]).length;
    case 'map':
    case 'set':
      return (container as ReadonlyMap<unknown, unknown> | ReadonlySet<unknown>).size;
    case 'object':
    case 'dictionary':
      return Object.keys(container).length;
  }
}

/** Pairs for a keyed container, otherwise the values. The container must not change during the iteration. */
export function membersOf(container: object, type: ContainerType): Iterable<unknown> {
  if (type === 'map') {
    return container as ReadonlyMap<unknown, unknown>;
  }
  return isKeyed(type) ? fieldsOf(container as Readonly<Record<string, unknown>>) : valuesOf(container, type);
}

function* fieldsOf(container: Readonly<Record<string, unknown>>): Generator<readonly [string, unknown], void> {
  for (const name of Object.keys(container)) {
    yield [name, container[name]];
  }
}

/** Returns 0 for an extensible object, 1 for a non-extensible, 2 for a sealed and 3 for a frozen one. */
export function integrityOf(value: object): Integrity {
  if (Object.isExtensible(value)) {
    return 0;
  }
  if (Object.isFrozen(value)) {
    return 3;
  }
  return Object.isSealed(value) ? 2 : 1;
}

export function setIntegrity(value: object, integrity: Integrity): void {
  if (integrity === 3) {
    Object.freeze(value);
  } else if (integrity === 2) {
    Object.seal(value);
  } else if (integrity === 1) {
    Object.preventExtensions(value);
  }
}

/** Describes a property that a snapshot would not restore unchanged, or returns `null` if there is none. */
export function fieldFaultOf(value: object, type: ContainerType, integrity: Integrity): string | null {
  if (type !== 'object' && type !== 'dictionary') {
    return null;
  }
  for (const name of Object.getOwnPropertyNames(value)) {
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
    if (field.writable !== integrity < 3 || field.configurable !== integrity < 2) {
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
    if ((ranges[next]?.[0] ?? end) < end) {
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
    if ((ranges[middle]?.[1] ?? 0) > start) {
      high = middle;
    } else {
      low = middle + 1;
    }
  }
  return low;
}
