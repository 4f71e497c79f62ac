/** Copies plain data that may contain views. It uses no recursion, because a stack overflow would stop the node. */

import { containerTypeOf, nameOfClass } from '../../../../codec/value/value-format.ts';
import { copyContent, INTEGRITY, inspect, isObject, setIntegrity } from '../state-containers.ts';
import { type Collection, type Fields, type Tracked, trackedOfView } from './access.ts';
import { emptyLike, entriesOf, isCollection, put } from './containers.ts';
import { IdentityMap } from './identity-map.ts';

/** Describes a value that a snapshot could not store. `holder` is that value, or else the object that has it. */
export type OnFault = (holder: object, what: string) => never;

export class GraphCopier {
  /** The copy of each object that has been visited. */
  readonly #copies = new IdentityMap<object>();
  readonly #isKept: (tracked: Tracked) => boolean;
  /** If set, the copies keep their integrity level, and anything but plain data is refused. */
  onFault: OnFault | null = null;

  /** @param isKept True for a view that is replaced by its original, instead of being copied. */
  constructor(isKept: (tracked: Tracked) => boolean) {
    this.#isKept = isKept;
  }

  /** Returns the same copy if it is called again with the same object. Without `onFault`, class instances are kept. */
  copy<T>(root: T): T {
    if (!isObject(root)) {
      return root;
    }
    const known = this.#copies.get(root);
    if (known !== undefined) {
      // Safe, here and below: a copy has the shape of its original.
      return known as T;
    }
    const pending: Pending[] = [];
    const copy = this.#visit(root, pending);
    for (let next = pending.pop(); next !== undefined; next = pending.pop()) {
      this.#fill(next, pending);
      setIntegrity(next.copy, next.integrity);
    }
    return copy as T;
  }

  #visit(value: object, pending: Pending[]): object {
    const tracked = trackedOfView(value);
    if (tracked !== undefined && this.#isKept(tracked)) {
      return tracked.original;
    }
    const source = tracked?.original ?? value;
    const known = this.#copies.get(source);
    if (known !== undefined) {
      return known;
    }
    const inspected = this.onFault === null ? null : inspect(source);
    const type = inspected === null ? containerTypeOf(source) : inspected.type;
    if (typeof inspected?.fault === 'string') {
      this.onFault?.(source, inspected.fault);
    }
    // The cast is safe: the type says so.
    const copy =
      type === 'map' || type === 'set' ? emptyLike(source as Collection) : copyContent({ type, content: source });
    if (copy === source) {
      this.onFault?.(source, `an instance of ${nameOfClass(source)}`);
    }
    this.#copies.add(source, copy);
    const integrity = inspected?.integrity ?? INTEGRITY.extensible;
    pending.push({ source, copy, integrity, hasMembers: type !== null });
    return copy;
  }

  /** The copy of an object or array already has the members of its source, so only objects are replaced. */
  #fill({ source, copy, hasMembers }: Pending, pending: Pending[]): void {
    if (!hasMembers) {
      return;
    }
    if (Array.isArray(copy)) {
      copy.forEach((item, at) => {
        copy[at] = this.#member(item, source, pending);
      });
    } else if (isCollection(copy)) {
      // The casts are safe: a copy has the type of its source, and any object can be indexed.
      for (const [key, value] of entriesOf(source as Collection)) {
        put(copy, this.#member(key, source, pending), this.#member(value, source, pending));
      }
    } else {
      const fields = copy as Fields;
      for (const key of Object.keys(fields)) {
        fields[key] = this.#member(fields[key], source, pending);
      }
    }
  }

  #member(value: unknown, holder: object, pending: Pending[]): unknown {
    if (isObject(value)) {
      return this.#visit(value, pending);
    }
    if (typeof value === 'function' || typeof value === 'symbol') {
      this.onFault?.(holder, `a ${typeof value}`);
    }
    return value;
  }
}

/** A copy whose members are still to be copied. */
interface Pending {
  readonly source: object;
  readonly copy: object;
  readonly integrity: Parameters<typeof setIntegrity>[1];
  readonly hasMembers: boolean;
}

/** Copies a value with all that it contains, so that the copy has no view, and shares nothing with the state. */
export function copyThroughViews<T>(value: T): T {
  return isObject(value) ? new GraphCopier(() => false).copy(value) : value;
}

/** Replaces each view in a value by its original. The objects around the views are copied. */
export function withoutViews<T>(value: T): T {
  return isObject(value) ? new GraphCopier(() => true).copy(value) : value;
}
