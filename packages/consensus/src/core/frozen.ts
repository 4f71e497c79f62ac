/** Makes plain data immutable, so that it can be shared with the application. */

function toJson(this: ReadonlyMap<unknown, unknown>): object {
  return Object.fromEntries(this);
}

const REJECT_MUTATION = (): never => {
  throw new TypeError('this Map is read-only because the node shares it; copy it before making changes');
};

/**
 * Deeply freezes plain objects, arrays and `Map`s in place, and returns `value`. Class instances and byte arrays are
 * left unchanged. A value that is already frozen is assumed to be deeply frozen.
 */
export function frozen<T>(value: T): T {
  if (typeof value !== 'object' || value === null || Object.isFrozen(value)) {
    return value;
  }
  const prototype: unknown = Object.getPrototypeOf(value);
  if (value instanceof Map) {
    // Freezing a Map does not prevent `set`.
    for (const name of ['set', 'delete', 'clear']) {
      Object.defineProperty(value, name, { value: REJECT_MUTATION });
    }
    // `JSON.stringify` would otherwise print the Map as `{}`.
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
