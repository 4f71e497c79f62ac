/** Makes plain data immutable, so that it is safe to hand out. */

function toJson(this: ReadonlyMap<unknown, unknown>): object {
  return Object.fromEntries(this);
}

const UNCHANGEABLE = (): never => {
  throw new TypeError('this Map belongs to a node and never changes: make a copy of it');
};

/**
 * Freezes plain objects, arrays and `Map`s, all the way down, and returns the same value. Instances of classes and bytes
 * stay as they are. What is frozen already is taken to be so all the way down.
 */
export function frozen<T>(value: T): T {
  if (typeof value !== 'object' || value === null || Object.isFrozen(value)) {
    return value;
  }
  const prototype: unknown = Object.getPrototypeOf(value);
  if (value instanceof Map) {
    // Freezing a Map does not prevent `set`.
    for (const name of ['set', 'delete', 'clear']) {
      Object.defineProperty(value, name, { value: UNCHANGEABLE });
    }
    // Otherwise JSON shows a Map as empty.
    Object.defineProperty(value, 'toJSON', { value: toJson });
    for (const item of value.values()) {
      frozen(item);
    }
  } else if (prototype === Object.prototype || prototype === Array.prototype) {
    for (const item of Object.values(value)) {
      frozen(item);
    }
  } else {
    return value;
  }
  return Object.freeze(value);
}
