/** Saves the contents of objects that code can change without a view, to notice such a change and to undo it. */

import { types } from 'node:util';
import { isObject, objectsIn } from '../data/state-containers.ts';
import { bytesOf, containerTypeOf } from '../data/value-format.ts';
import { trackedOfProxy } from './access.ts';
import { clear, entriesOf, isBinary, isCollection, put } from './containers.ts';
import { restoreLeaf } from './viewing-access.ts';

/** One object without its members, as it was at one moment. */
export class SavedObject {
  readonly object: object;
  /** Alternating keys and values. */
  readonly #fields: readonly unknown[];
  readonly #entries: readonly unknown[];
  /** The time of a date, the length of an array, or the bytes of binary data. */
  readonly #content: number | Uint8Array;

  /** @param hasEntries If false, only the properties of a `Map` or `Set` are saved. */
  constructor(object: object, hasEntries = true) {
    this.object = object;
    this.#fields = isBinary(object) ? [] : fieldsOf(object);
    this.#entries = hasEntries && isCollection(object) ? [...entriesOf(object)].flat() : NO_ENTRIES;
    this.#content = contentOf(object);
  }

  get isChanged(): boolean {
    const now = new SavedObject(this.object, this.#entries !== NO_ENTRIES);
    const [content, saved] = [now.#content, this.#content];
    const hasSameContent =
      isObject(content) && isObject(saved) ? Buffer.compare(content, saved) === 0 : Object.is(content, saved);
    return !hasSameContent || !areSame(now.#fields, this.#fields) || !areSame(now.#entries, this.#entries);
  }

  /** The name of a property that has been added, changed or removed; `null` if there is none. */
  get changedField(): string | null {
    const [now, saved] = [fieldsOf(this.object), this.#fields];
    const longer = now.length > saved.length ? now : saved;
    const at = longer.findIndex((_, each) => !Object.is(now[each], saved[each]));
    return at === -1 ? null : String(longer[at - (at % 2)]);
  }

  /** Does nothing to an object that has been frozen since. */
  restore(): void {
    const { object } = this;
    if (types.isDate(object) || isBinary(object)) {
      restoreLeaf({ leaf: object, content: this.#content });
      return;
    }
    for (const key of Object.keys(object)) {
      Reflect.deleteProperty(object, key);
    }
    if (Array.isArray(object)) {
      Reflect.set(object, 'length', this.#content);
    }
    for (let at = 0; at < this.#fields.length; at += 2) {
      const [key, value] = [String(this.#fields[at]), this.#fields[at + 1]];
      const attributes = Object.hasOwn(object, key) ? {} : { writable: true, enumerable: true, configurable: true };
      Reflect.defineProperty(object, key, { value, ...attributes });
    }
    if (isCollection(object) && this.#entries !== NO_ENTRIES) {
      clear(object);
      for (let at = 0; at < this.#entries.length; at += 2) {
        put(object, this.#entries[at], this.#entries[at + 1]);
      }
    }
  }
}

const NO_ENTRIES: readonly unknown[] = [];

function fieldsOf(object: object): unknown[] {
  return Object.keys(object).flatMap((key) => [key, Object.getOwnPropertyDescriptor(object, key)?.value]);
}

function contentOf(object: object): number | Uint8Array {
  if (isBinary(object)) {
    return new Uint8Array(object.byteLength === 0 ? [] : bytesOf(object));
  }
  if (Array.isArray(object)) {
    return object.length;
  }
  return types.isDate(object) ? object.getTime() : 0;
}

function areSame(a: readonly unknown[], b: readonly unknown[]): boolean {
  return a.length === b.length && a.every((value, at) => Object.is(value, b[at]));
}

/** The first saved content of each of a limited number of objects. */
export class SavedObjects {
  readonly all: Map<object, SavedObject> = new Map();
  #membersLeft: number;

  constructor(membersMax: number) {
    this.#membersLeft = membersMax;
  }

  /**
   * Saves the plain data that can be reached from `root`, as far as the limit allows. Returns what was not saved before.
   * @param isExcluded True for an object that is neither saved nor entered. Views are always excluded.
   */
  add(root: object, isExcluded: (object: object) => boolean = () => false): SavedObject[] {
    const added: SavedObject[] = [];
    const pending = [root];
    for (let object = pending.pop(); object !== undefined; object = pending.pop()) {
      if (this.all.has(object) || trackedOfProxy(object) !== undefined || isExcluded(object)) {
        continue;
      }
      const type = containerTypeOf(object);
      const isPlain = type !== null || types.isDate(object) || isBinary(object);
      const size = isPlain ? 1 + memberCountOf(object) : 0;
      if (isPlain && size <= this.#membersLeft) {
        this.#membersLeft -= size;
        const saved = new SavedObject(object);
        this.all.set(object, saved);
        added.push(saved);
        objectsIn(object, type).forEach((member) => void pending.push(member));
      }
    }
    return added;
  }
}

/** This many bytes of binary data count as one member. */
const BYTES_PER_MEMBER = 256;

function memberCountOf(container: object): number {
  if (isBinary(container)) {
    return container.byteLength / BYTES_PER_MEMBER;
  }
  if (isCollection(container)) {
    return container.size;
  }
  return Array.isArray(container) ? container.length : Object.keys(container).length;
}
