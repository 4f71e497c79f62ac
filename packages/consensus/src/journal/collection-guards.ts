/**
 * The *guards* of a `Map` or `Set`: own, non-enumerable methods that shadow those of its prototype. In a typed application,
 * they return the views of members, and pass each change to the journal. If `apply` has no views, they tell a snapshot
 * which members it is about to receive (`open-copies.ts`). A proxy or another prototype would not do, because `isDeepStrictEqual`
 * finds any two proxies of a `Map` equal, and compares prototypes.
 *
 * A guard must behave like the method that it shadows, because not every node has guards on the same collections.
 */

import { isObject } from '../data/state-containers.ts';
import { accessTo, type Collection, type Tracked, trackedOf } from './access.ts';
import { clear, has, isMap, keysOf, put, remove } from './containers.ts';
import { beforeHandOut, watchesHandOuts } from './open-copies.ts';
import { ViewIterator } from './view-iterator.ts';

type Guard = (this: Collection, ...args: never[]) => unknown;
type Visit = (value: unknown, key: unknown, collection: Collection) => unknown;

/** The argument of an operation such as `union`. */
interface SetLike {
  readonly size: number;
  has(member: unknown): boolean;
  keys(): Iterator<unknown>;
}

/**
 * A `Map` or `Set` of a typed application. It is its own view, unless it was frozen before it could get guards. The view
 * is then a *twin*: a collection with the same members, whose guards work on the original.
 */
export class TrackedCollection implements Tracked {
  readonly original: Collection;
  readonly view: Collection;
  owner: Tracked['owner'];
  /** The owner's `bypassCount` when the twin last had the members of the original; -1 after a change. */
  filledAt = -1;
  /** The `accessNumber` at which it was last reached. */
  checkedIn = -1;

  constructor(original: Collection, view: Collection, owner: Tracked['owner']) {
    this.original = original;
    this.view = view;
    this.owner = owner;
  }
}

/** Returns `undefined` if the caller of a guard works with original objects. */
function viewedAs(collection: Collection): TrackedCollection | undefined {
  // Safe: the record of a collection is a `TrackedCollection`.
  const tracked = trackedOf(collection) as TrackedCollection | undefined;
  const isDirect = tracked === undefined || (tracked.original === collection && accessTo(tracked.owner).isBypass);
  return isDirect ? undefined : tracked;
}

function handOut(member: unknown, tracked: Tracked | undefined): unknown {
  if (!isObject(member)) {
    return member;
  }
  beforeHandOut(member);
  return tracked === undefined ? member : accessTo(tracked.owner).reach(member, tracked.owner);
}

function keyFor(key: unknown, tracked: Tracked | undefined): unknown {
  return tracked !== undefined && isObject(key) ? accessTo(tracked.owner).unwrap(key) : key;
}

function store(collection: Collection, step: string, key: unknown, value: unknown): Collection {
  const tracked = viewedAs(collection);
  if (tracked === undefined) {
    put(collection, key, value);
    return collection;
  }
  const changes = accessTo(tracked.owner).changesOf(tracked, step);
  changes?.put(tracked.original, key, value);
  if (changes !== null && collection !== tracked.original) {
    put(collection, keyFor(key, tracked), keyFor(value, tracked));
    tracked.filledAt = -1;
  }
  return collection;
}

function removeAll(tracked: TrackedCollection, step: string, keys: Iterable<unknown>): void {
  const changes = accessTo(tracked.owner).changesOf(tracked, step);
  if (changes === null) {
    return;
  }
  for (const key of keys) {
    changes.remove(tracked.original, key);
    if (tracked.view !== tracked.original) {
      remove(tracked.view, key);
      tracked.filledAt = -1;
    }
  }
}

function iterate(collection: Collection, native: () => Iterator<unknown>, isOfPairs: boolean): Iterator<unknown> {
  const tracked = viewedAs(collection);
  const inner = native.call(tracked?.original ?? collection);
  if (tracked === undefined && !watchesHandOuts()) {
    return inner;
  }
  const handOutItem = (item: unknown): unknown => handOut(item, tracked);
  // Safe: the iterator yields a new pair each time.
  return new ViewIterator(inner, isOfPairs ? (pair) => (pair as unknown[]).map(handOutItem) : handOutItem);
}

/** The guards are defined as methods, which have no `prototype` for a recursive `Object.freeze` to follow in a circle. */
function sharedGuards(natives: Collection): Record<string | symbol, Guard> {
  return {
    has(key: unknown) {
      const tracked = viewedAs(this);
      return has(tracked?.original ?? this, keyFor(key, tracked));
    },
    delete(given: unknown) {
      const tracked = viewedAs(this);
      if (tracked === undefined) {
        return remove(this, given);
      }
      const key = keyFor(given, tracked);
      const isPresent = has(tracked.original, key);
      removeAll(tracked, 'delete()', isPresent ? [key] : []);
      return isPresent;
    },
    clear() {
      const tracked = viewedAs(this);
      if (tracked === undefined) {
        clear(this);
      } else {
        removeAll(tracked, 'clear()', keysOf(tracked.original));
      }
    },
    forEach(visit: Visit, self: unknown) {
      const tracked = viewedAs(this);
      const guarded: Visit = (value, key) => visit.call(self, handOut(value, tracked), handOut(key, tracked), this);
      Reflect.apply(natives.forEach, tracked?.original ?? this, [typeof visit === 'function' ? guarded : visit]);
    },
    keys() {
      return iterate(this, natives.keys, false);
    },
    values() {
      return iterate(this, natives.values, false);
    },
    entries() {
      return iterate(this, natives.entries, true);
    },
    [Symbol.iterator]() {
      return iterate(this, natives[Symbol.iterator], isMap(natives));
    },
  };
}

function lookUp(map: Collection, key: unknown): unknown {
  const tracked = viewedAs(map);
  return handOut(Map.prototype.get.call(tracked?.original ?? map, keyFor(key, tracked)), tracked);
}

const MAP_METHODS: Record<string, Guard> = {
  get(key: unknown) {
    return lookUp(this, key);
  },
  set(key: unknown, value: unknown) {
    return store(this, 'set()', key, value);
  },
  getOrInsert(key: unknown, value: unknown) {
    return lookUp(this.has(key) ? this : store(this, 'getOrInsert()', key, value), key);
  },
  getOrInsertComputed(key: unknown, compute: (key: unknown) => unknown) {
    return lookUp(this.has(key) ? this : store(this, 'getOrInsertComputed()', key, compute(key)), key);
  },
};

/**
 * Runs an operation such as `union`. The native method compares the original members of `set` with those of `other`,
 * which are views, so each member is converted on its way.
 */
function operate(set: Collection, name: string, other: SetLike): unknown {
  const native = Reflect.get(Set.prototype, name);
  const tracked = viewedAs(set);
  if (tracked === undefined) {
    return native.call(set, other);
  }
  const hasMembersOfOther = name === 'union' || name === 'symmetricDifference';
  if (hasMembersOfOther) {
    return native.call(new Set(set.keys()), other);
  }
  const result: Set<unknown> | boolean = native.call(tracked.original, {
    size: other.size,
    has: (member: unknown) => other.has(handOut(member, tracked)),
    keys: () => new ViewIterator(other.keys(), (member) => keyFor(member, tracked)),
  });
  return typeof result === 'boolean' ? result : new Set(Array.from(result, (member) => handOut(member, tracked)));
}

const SET_METHODS: Record<string, Guard> = {
  add(member: unknown) {
    return store(this, 'add()', member, undefined);
  },
};
const SET_OPERATIONS = ['union', 'intersection', 'difference', 'symmetricDifference'];
for (const name of [...SET_OPERATIONS, 'isSubsetOf', 'isSupersetOf', 'isDisjointFrom']) {
  Object.assign(SET_METHODS, {
    [name](this: Collection, other: SetLike) {
      return operate(this, name, other);
    },
  });
}

/** Leaves out the methods that this version of Node.js lacks. */
function guardsOf(natives: Collection, own: Record<string, Guard>): ReadonlyMap<string | symbol, PropertyDescriptor> {
  const all = { ...sharedGuards(natives), ...own };
  const names = Reflect.ownKeys(all).filter((name) => name in natives);
  return new Map(names.map((name) => [name, { value: Reflect.get(all, name), writable: true, configurable: true }]));
}

const MAP_GUARDS = guardsOf(Map.prototype, MAP_METHODS);
const SET_GUARDS = guardsOf(Set.prototype, SET_METHODS);
/** A rehearsal replaces the global function. */
const { defineProperties } = Object;
const MAP_FIELDS = Object.fromEntries(MAP_GUARDS);
const SET_FIELDS = Object.fromEntries(SET_GUARDS);
const DELETE_GUARDS: readonly unknown[] = [MAP_GUARDS.get('delete')?.value, SET_GUARDS.get('delete')?.value];

/** False also if the program has replaced the methods that change the collection, as immer does to freeze it. */
export function hasGuards(collection: Collection): boolean {
  return DELETE_GUARDS.includes(collection.delete);
}

/** True if `object[name]` is a guard, which stands for the method of that name in the object's prototype. */
export function isGuard(object: object, name: string | symbol): boolean {
  const value: unknown = Object.getOwnPropertyDescriptor(object, name)?.value;
  return value !== undefined && (value === MAP_GUARDS.get(name)?.value || value === SET_GUARDS.get(name)?.value);
}

/** True if the collection is extensible, and has no properties but guards. */
export function acceptsGuards(collection: Collection): boolean {
  return Object.isExtensible(collection) && Reflect.ownKeys(collection).every((name) => isGuard(collection, name));
}

export function addGuards(collection: Collection): void {
  // A single call, because a stack overflow must not leave some guards without the others.
  defineProperties(collection, isMap(collection) ? MAP_FIELDS : SET_FIELDS);
}

/** A collection that has a view keeps its guards, and so does one that `apply` has frozen. */
export function removeGuards(map: Map<unknown, unknown>): void {
  if (trackedOf(map) === undefined && hasGuards(map)) {
    for (const name of MAP_GUARDS.keys()) {
      Reflect.deleteProperty(map, name);
    }
  }
}

/** Describes a member of the class that may hand out members without a guard, as a future version might add. */
export function unknownMethodOf(type: MapConstructor | SetConstructor): string | null {
  const guards = type === Map ? MAP_GUARDS : SET_GUARDS;
  const harmless: readonly unknown[] = ['constructor', 'size', Symbol.toStringTag];
  const name = Reflect.ownKeys(type.prototype).find((each) => !guards.has(each) && !harmless.includes(each));
  return name === undefined
    ? null
    : `${type.name}.prototype has a member '${String(name)}' that this release does not know`;
}
