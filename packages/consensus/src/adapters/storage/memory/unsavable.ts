/** Finds the values of an in-memory state that a snapshot cannot store, and their paths. */

import { types } from 'node:util';
import { faultOf, inspect, MemoryRanges } from '../../../data/state-containers.ts';
import { containerTypeOf, nameOfClass } from '../../../data/value-format.ts';
import { isGuard } from '../../../journal/collection-guards.ts';

/**
 * Checks the initial state of a new cluster or group. A state that is not plain data has no snapshots or checksums. It
 * cannot be copied either, so all groups of a host would share the constants in it.
 * @throws TypeError with the path of the first value that is not plain data
 */
export function checkPlainInitialState(state: unknown): void {
  const [found] = findUnsavable(state, Number.POSITIVE_INFINITY, { allowsHiddenProperties: true });
  if (found !== undefined) {
    throw new TypeError(
      `initialState has ${found.what} at ${found.path}, which a snapshot cannot store: use plain data, and compute ` +
        'derived values in a query',
    );
  }
}

interface Unsavable {
  /** The object that has the fault, or that holds the symbol. */
  readonly object: object;
  readonly what: string;
  readonly path: string;
}

/**
 * Checks the first `valuesMax` values of a state, and yields each value that is not plain data. It calls no code of the
 * application. By default it also yields a `Map` or `Set` with hidden properties, which a snapshot would drop.
 */
export function* findUnsavable(
  state: unknown,
  valuesMax: number,
  { allowsHiddenProperties }: { readonly allowsHiddenProperties: boolean } = { allowsHiddenProperties: false },
): Generator<Unsavable, void> {
  // A Map's iterator also visits what is added meanwhile.
  const paths = new Map<object, () => string>();
  if (isReference(state)) {
    paths.set(state, () => 'state');
  }
  const memory = new MemoryRanges();
  let left = valuesMax;
  for (const [object, path] of paths) {
    const fault = typeof object === 'function' ? 'a function' : faultOf(object, inspect(object), memory);
    const what = fault ?? (allowsHiddenProperties ? null : hiddenPropertyOf(object));
    if (what !== null) {
      yield { object, what, path: path() };
    }
    if (left <= 0) {
      continue;
    }
    const pathOf = (key: unknown): string =>
      types.isMap(object) ? `${path()}.get(${shown(key)})` : `${path()}.${String(key)}`;
    for (const [key, member] of membersOf(object)) {
      if (typeof member === 'symbol') {
        yield { object, what: 'a symbol', path: pathOf(key) };
      } else if (isReference(member) && !paths.has(member)) {
        paths.set(member, () => pathOf(key));
      }
      left -= 1;
      if (left === 0) {
        break;
      }
    }
  }
}

/**
 * Describes an own property of a `Map` or `Set`, or returns `null`. For example, immer freezes a `Map` or `Set` by
 * adding methods that throw. A snapshot drops those methods, so a node that has restarted would behave differently.
 */
function hiddenPropertyOf(object: object): string | null {
  const names = types.isMap(object) || types.isSet(object) ? Reflect.ownKeys(object) : [];
  const hidden = names.find((name) => !isGuard(object, name));
  return hidden === undefined
    ? null
    : `a ${nameOfClass(object)} with the hidden property '${String(hidden)}' (with immer, call setAutoFreeze(false))`;
}

/**
 * Yields the members of a container. It calls the prototype's methods, because during a copy-on-write snapshot a Map's
 * own methods would copy every member.
 */
function* membersOf(object: object): Generator<readonly [key: unknown, member: unknown], void> {
  const type = containerTypeOf(object);
  if (type === 'map') {
    for (const [key, member] of Map.prototype.entries.call(object)) {
      yield [key, key];
      yield [key, member];
    }
  } else if (type === 'set') {
    for (const member of Set.prototype.values.call(object)) {
      yield ['values()', member];
    }
  } else if (type === 'array') {
    yield* Array.prototype.entries.call(object);
  } else if (type !== null) {
    for (const key of Object.keys(object)) {
      yield [key, Object.getOwnPropertyDescriptor(object, key)?.value];
    }
  }
}

function shown(key: unknown): string {
  if (typeof key === 'string') {
    return `'${key}'`;
  }
  return isReference(key) ? 'an object' : String(key);
}

/** True for an object or a function. */
function isReference(value: unknown): value is object {
  return Object(value) === value;
}
