/**
 * Restores the order of keys after a rollback, because programs use a `Map` as a queue, and undoing a deletion puts the
 * key last. That needs the keys from before the deletion, and listing them for each deletion would take too long.
 */

import type { Fields } from './access.ts';
import { assign, isCollection, keysOf, put, remove, valueAt } from './containers.ts';

/** The size from which the keys of a container are kept between commands, instead of being listed again. */
const KEPT_KEYS_MIN = 32;

interface KeptKeys {
  /** It only grows: a key may occur repeatedly, or no longer exist. Its last occurrence gives its position. */
  readonly keys: unknown[];
  /** The list is dropped after as many changes as it had keys, which bounds its memory and amortizes its cost. */
  changesLeft: number;
  /** The size that a `Map` or `Set` has, unless a method of its prototype was called on it directly. */
  size: number;
}

/** The order of a container's keys at one moment: the first `count` of `keys`. */
export interface KeyOrder {
  readonly keys: readonly unknown[];
  readonly count: number;
}

export class KeyOrders {
  #kept: WeakMap<object, KeptKeys> | null = null;

  /** Call it if the state may have been changed without the journal. */
  forget(): void {
    this.#kept = null;
  }

  /** Takes amortized constant time. */
  of(container: object): KeyOrder {
    const kept = this.#kept?.get(container);
    if (kept !== undefined && (!isCollection(container) || kept.size === container.size)) {
      return { keys: kept.keys, count: kept.keys.length };
    }
    const keys = isCollection(container) ? Array.from(keysOf(container)) : Object.keys(container);
    this.#kept?.delete(container);
    if (keys.length >= KEPT_KEYS_MIN) {
      this.#kept ??= new WeakMap();
      this.#kept.set(container, { keys, changesLeft: keys.length, size: keys.length });
    }
    return { keys, count: keys.length };
  }

  onAdded(container: object, key: unknown): void {
    this.#changed(container, 1)?.keys.push(key);
  }

  onDeleted(container: object): void {
    this.#changed(container, -1);
  }

  /** Takes time in proportion to the container. */
  restore(container: object, { keys, count }: KeyOrder): void {
    this.#kept?.delete(container);
    const moveToEnd = isCollection(container) ? moveEntry : moveField;
    for (let at = 0; at < count; at += 1) {
      moveToEnd(container, keys[at]);
    }
  }

  #changed(container: object, growth: number): KeptKeys | undefined {
    const kept = this.#kept?.get(container);
    if (kept !== undefined) {
      kept.size += growth;
      kept.changesLeft -= 1;
      if (kept.changesLeft === 0) {
        this.#kept?.delete(container);
      }
    }
    return kept;
  }
}

function moveEntry(container: object, key: unknown): void {
  // Safe: `restore` has checked the type.
  const collection = container as Map<unknown, unknown>;
  const value = valueAt(collection, key);
  const wasPresent = remove(collection, key);
  if (wasPresent) {
    put(collection, key, value);
  }
}

function moveField(container: object, key: unknown): void {
  // Safe: any object can be indexed, and its keys are strings.
  const [object, name] = [container as Fields, key as string];
  if (Object.hasOwn(object, name)) {
    const value = object[name];
    delete object[name];
    assign(object, name, value);
  }
}
