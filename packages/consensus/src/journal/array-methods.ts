/**
 * Replacements for the native methods of an array's view, which work on the original array. Through the proxy, each item
 * would cost two traps, and `shift` would record a change of every item.
 */

import { accessTo, type Owner, reached, type Tracked, trackedOfProxy } from './access.ts';
import { ViewIterator } from './view-iterator.ts';

type Native = (this: unknown, ...args: unknown[]) => unknown;

/** Returns `NATIVE` if the native method must run on the view instead. */
type Method = (tracked: Tracked, array: unknown[], args: unknown[], native: Native) => unknown;

const NATIVE: unique symbol = Symbol('native');

function reachAll(items: unknown, owner: Owner): unknown[] {
  // Safe: the callers pass the new array that a native method has returned.
  const list = items as unknown[];
  for (let at = 0; at < list.length; at += 1) {
    if (typeof list[at] === 'object') {
      list[at] = reached(list[at], owner);
    }
  }
  return list;
}

/** A method that calls its first argument with each item. `convert` turns its result into views. */
function visiting(convert: (result: unknown, owner: Owner) => unknown = (result) => result): Method {
  return ({ view, owner }, array, [visit, self], native) => {
    if (typeof visit !== 'function') {
      return NATIVE;
    }
    const visitView = (item: unknown, at: number): unknown => visit.call(self, reached(item, owner), at, view);
    return convert(native.call(array, visitView), owner);
  };
}

const searching: Method = ({ owner }, array, [item, ...rest], native) =>
  native.call(array, accessTo(owner).unwrap(item), ...rest);

const READING: Record<string, Method> = {
  at: ({ owner }, array, args, native) => reached(native.apply(array, args), owner),
  slice: ({ owner }, array, args, native) => reachAll(native.apply(array, args), owner),
  values: ({ owner }, array) => new ViewIterator(array.values(), (item) => reached(item, owner)),
  includes: searching,
  indexOf: searching,
  filter: visiting(reachAll),
  find: visiting(reached),
  findLast: visiting(reached),
  findIndex: visiting(),
  findLastIndex: visiting(),
  forEach: visiting(),
  map: visiting(),
  some: visiting(),
  every: visiting(),
  reduce({ view, owner }, array, args) {
    const [visit, initial] = args;
    const isUsual = typeof visit === 'function' && args.length > 1;
    return isUsual ? array.reduce((sum, item, at) => visit(sum, reached(item, owner), at, view), initial) : NATIVE;
  },
};

type Splice = (start: number, count: number, items: unknown[]) => unknown[];

/** A method that adds or removes items. A change that is dropped removes nothing. */
function splicing(name: string, run: (splice: Splice, length: number, args: unknown[]) => unknown): Method {
  const step = `${name}()`;
  return (tracked, array, args) => {
    const changes = accessTo(tracked.owner).changesOf(tracked, step);
    if (isLocked(tracked)) {
      return changes === null ? undefined : NATIVE;
    }
    const splice: Splice = (start, count, items) =>
      reachAll(changes?.splice(array, start, Math.min(count, array.length - start), items) ?? [], tracked.owner);
    return run(splice, array.length, args);
  };
}

function isLocked(tracked: Tracked): boolean {
  return Reflect.get(tracked, 'lock') !== null || !Object.isExtensible(tracked.original);
}

/** A query fails even if the method would happen to change nothing, so that its tests show the mistake. */
function reordering(name: string): Method {
  const step = `${name}()`;
  return (tracked) => (accessTo(tracked.owner).changesOf(tracked, step) === null ? tracked.view : NATIVE);
}

function integerOf(value: unknown): number {
  return Math.trunc(Number(value)) || 0;
}

const CHANGING: Record<string, Method> = {
  push: splicing('push', (splice, length, items) => splice(length, 0, items).length + length + items.length),
  unshift: splicing('unshift', (splice, length, items) => splice(0, 0, items).length + length + items.length),
  pop: splicing('pop', (splice, length) => splice(Math.max(0, length - 1), 1, [])[0]),
  shift: splicing('shift', (splice) => splice(0, 1, [])[0]),
  splice: splicing('splice', (splice, length, args) => {
    const from = integerOf(args[0]);
    const start = from < 0 ? Math.max(0, length + from) : Math.min(from, length);
    return splice(start, args.length === 1 ? length : Math.max(0, integerOf(args[1])), args.slice(2));
  }),
  sort: reordering('sort'),
  reverse: reordering('reverse'),
  fill: reordering('fill'),
  copyWithin: reordering('copyWithin'),
};

function replacementOf(native: Native, method: Method): Native {
  return {
    replacement(this: unknown, ...args: unknown[]): unknown {
      const tracked = trackedOfProxy(Object(this));
      const original = tracked?.original;
      const result =
        tracked !== undefined && Array.isArray(original) ? method(tracked, original, args, native) : NATIVE;
      return result === NATIVE ? native.apply(this, args) : result;
    },
  }.replacement;
}

/** The replacement for each native method. `values` is also the array's `Symbol.iterator`. */
export const ARRAY_METHODS: ReadonlyMap<unknown, Native> = new Map(
  Object.entries({ ...READING, ...CHANGING }).map(([name, method]) => {
    const native: Native = Reflect.get(Array.prototype, name);
    return [native, replacementOf(native, method)];
  }),
);
