/** The containers that plain data is made of: taken apart into members, and put together from them. */
import { type ContainerType, hasHoles, type Integrity, itemsAndHoles } from '../../codec/value-format.ts';

/** Whether the members are `[key, value]` pairs. */
export function isKeyed(type: ContainerType): boolean {
  return type === 'map' || type === 'object' || type === 'dictionary';
}

/** The keys of a container, in order; `null` for a `Set` and an array. It must not change while they are read. */
export function keysOf(container: object, type: ContainerType): Iterable<unknown> | null {
  // Casts here and below: the type says what the container is.
  if (type === 'map') {
    return (container as ReadonlyMap<unknown, unknown>).keys();
  }
  return isKeyed(type) ? Object.keys(container) : null;
}

/** The values of a container, in order; of an array also its `Holes`. It must not change while they are read. */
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

/** `[key, value]` of a keyed container, else the values. The container must not change while they are read. */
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

/** What can't be done with the object any more. */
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

/** Why a field of the object would not come back as it is; `null` if all would. */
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
      return `a hidden field '${name}'`;
    }
    if (field.writable !== integrity < 3 || field.configurable !== integrity < 2) {
      return `a protected field '${name}'`;
    }
  }
  return null;
}

/** Finds binary data that lies in the same memory: changed through one, it changes in the other. */
export class MemoryRanges {
  /** Where each frame of data begins and ends, in order. */
  readonly #ranges = new Map<ArrayBufferLike, [startByte: number, endByte: number][]>();

  /** `false` when some of this memory belongs to what was added before. */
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

/** The position of the first range that ends behind `start`. */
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
