/**
 * Asserts that a program could not distinguish two values. Beyond deep equality, this compares types, member order,
 * array holes, the sign of zero, frozenness and shared references.
 */
import assert from 'node:assert/strict';
import { types } from 'node:util';

export function expectSameValue(actual: unknown, expected: unknown, what = 'value'): void {
  const difference = differenceOf(actual, expected, what);
  if (difference !== null) {
    assert.fail(difference);
  }
}

/** Describes the first difference and its path, or returns `null`. Iterative, so nesting depth is not limited. */
export function differenceOf(actual: unknown, expected: unknown, what = 'value'): string | null {
  const partners = new Map<object, object>();
  const taken = new Set<object>();
  const left: [actual: unknown, expected: unknown, path: string][] = [[actual, expected, what]];
  for (let next = left.pop(); next !== undefined; next = left.pop()) {
    const [one, other, path] = next;
    if (!isObject(one) || !isObject(other)) {
      if (!Object.is(one, other)) {
        return `${path} is ${show(one)}, not ${show(other)}`;
      }
      continue;
    }
    const partner = partners.get(one);
    if (partner === other) {
      continue;
    }
    if (partner !== undefined || taken.has(other)) {
      return `${path} is a shared reference in only one of the two values`;
    }
    partners.set(one, other);
    taken.add(other);
    const [parts, otherParts] = [partsOf(one), partsOf(other)];
    if (parts.length !== otherParts.length) {
      return `${path} has ${parts.length - COMMON_PART_COUNT} members, not ${otherParts.length - COMMON_PART_COUNT}`;
    }
    for (const [at, [name, part]] of parts.entries()) {
      const [otherName, otherPart] = otherParts[at] ?? [];
      if (name !== otherName) {
        return `${path} has ${name} where ${otherName} should be`;
      }
      left.push([part, otherPart, `${path}${name}`]);
    }
  }
  return null;
}

/** The parts that {@link partsOf} lists for every object before its members. */
const COMMON_PART_COUNT = 3;

function isObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null;
}

/** Lists the observable properties of an object, in order. */
function partsOf(value: object): (readonly [name: string, part: unknown])[] {
  const parts: (readonly [string, unknown])[] = [
    [' type', typeNameOf(value)],
    [' extensible', Object.isExtensible(value)],
    [' frozen', Object.isFrozen(value)],
  ];
  if (types.isDate(value)) {
    parts.push([' time', value.getTime()]);
  }
  if (ArrayBuffer.isView(value)) {
    parts.push([' bytes', Buffer.from(value.buffer, value.byteOffset, value.byteLength).toString('hex')]);
    return parts;
  }
  if (types.isArrayBuffer(value)) {
    parts.push([' bytes', Buffer.from(value).toString('hex')]);
  }
  if (types.isMap(value)) {
    for (const [key, item] of value) {
      parts.push([' key', key], [' item', item]);
    }
  }
  if (types.isSet(value)) {
    for (const member of value) {
      parts.push([' member', member]);
    }
  }
  for (const key of Reflect.ownKeys(value)) {
    const field = Object.getOwnPropertyDescriptor(value, key);
    const kind = field !== undefined && 'value' in field ? '' : ' (a getter)';
    parts.push([`.${String(key)}${kind}`, field?.value]);
  }
  return parts;
}

function typeNameOf(value: object): string {
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null
    ? 'no prototype'
    : String((prototype as { constructor?: { name?: string } }).constructor?.name);
}

function show(value: unknown): string {
  if (isObject(value)) {
    return typeNameOf(value);
  }
  if (typeof value === 'string') {
    return JSON.stringify(value.slice(0, 100));
  }
  return Object.is(value, -0) ? '-0' : String(value);
}
