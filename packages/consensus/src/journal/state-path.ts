/** Says where an object is in a state, for an error message. Views keep no paths, so this searches. */

import { isObject } from '../data/state-containers.ts';
import { containerTypeOf } from '../data/value-format.ts';
import { trackedOfView } from './access.ts';
import { entriesOf, isCollection, isMap } from './containers.ts';

/** The search gives up after this many members, which takes some milliseconds. */
const SEARCHED_MEMBERS_MAX = 20_000;

/** Returns an expression such as `state.orders.get(7)`, or `state.(…)` if the object is not among the first members. */
export function pathTo(state: object, wanted: object): string {
  // A Map's iterator also visits what is added meanwhile.
  const paths = new Map<object, () => string>([[state, () => 'state']]);
  let left = SEARCHED_MEMBERS_MAX;
  for (const [object, path] of paths) {
    for (const [member, step] of stepsFrom(object)) {
      const original = isObject(member) ? (trackedOfView(member)?.original ?? member) : state;
      if (!paths.has(original)) {
        paths.set(original, () => path() + step());
      }
      left -= 1;
      if (left === 0 || paths.has(wanted)) {
        return paths.get(wanted)?.() ?? 'state.(…)';
      }
    }
  }
  return paths.get(wanted)?.() ?? 'state.(…)';
}

function* stepsFrom(object: object): Generator<readonly [member: unknown, step: () => string], void> {
  if (isCollection(object)) {
    for (const [key, value] of entriesOf(object)) {
      yield [key, () => '.keys()[…]'];
      yield [isMap(object) ? value : undefined, () => `.get(${describeKey(key)})`];
    }
  } else if (Array.isArray(object)) {
    for (const [index, item] of object.entries()) {
      yield [item, () => `[${index}]`];
    }
  } else if (containerTypeOf(object) !== null) {
    for (const key of Object.keys(object)) {
      yield [Object.getOwnPropertyDescriptor(object, key)?.value, () => stepTo(key)];
    }
  }
}

/** Returns the expression that reads a property, such as `.name` or `[3]`. A name with `()` is that of a method. */
export function stepTo(key: string | symbol): string {
  if (typeof key === 'string' && /^[A-Za-z_$][\w$]*(\(\))?$/.test(key)) {
    return `.${key}`;
  }
  const isIndex = typeof key === 'string' && /^\d+$/.test(key);
  return `[${isIndex ? key : describeKey(key)}]`;
}

/** The message of a failed command may be stored, so this must not depend on the version of Node.js. */
function describeKey(key: unknown): string {
  if (typeof key === 'string') {
    return `'${key.slice(0, 40).toWellFormed()}'`;
  }
  return isObject(key) ? '…' : String(key);
}
