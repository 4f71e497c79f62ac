/**
 * Tracks where a command has stored *fresh* objects: those that are not part of its state. When the command succeeds,
 * each is replaced by a copy without views. The state therefore never shares an object with the program, such as a
 * constant, or with another state.
 */

import { isObject } from '../state-containers.ts';
import type { Collection, Fields } from './access.ts';
import { has, put, remove, valueAt } from './containers.ts';
import { IdentityMap } from './identity-map.ts';
import type { KeyOrders } from './key-orders.ts';

type Replace = (fresh: object) => object;

/** The positions in one array that may hold fresh objects. Each is stored minus `offset`, so a `shift` moves none. */
interface FreshItems {
  readonly positions: number[];
  offset: number;
}

export class FreshObjects {
  readonly #all = new IdentityMap<true>();
  readonly #fields: (readonly [object: Fields, key: string | symbol])[] = [];
  #entries: (readonly [map: Collection, key: unknown])[] | null = null;
  #items: Map<unknown[], FreshItems> | null = null;
  /** For each collection, its first fresh key and all keys that were added later, in their order. */
  #addedKeys: Map<Collection, Set<unknown>> | null = null;

  has(value: unknown): value is object {
    return isObject(value) && this.#all.get(value) === true;
  }

  add(object: object): void {
    this.#all.add(object, true);
  }

  onField(object: Fields, key: string | symbol): void {
    this.#fields.push([object, key]);
  }

  onEntry(map: Collection, key: unknown): void {
    this.#entries ??= [];
    this.#entries.push([map, key]);
  }

  onItem(array: unknown[], index: number): void {
    this.#items ??= new Map();
    const items = this.#items.get(array) ?? { positions: [], offset: 0 };
    this.#items.set(array, items);
    items.positions.push(index - items.offset);
  }

  /** Call it when the items from `start` on have moved by `distance`. `isHead` means that none stands before them. */
  onMoved(array: unknown[], start: number, distance: number, isHead: boolean): void {
    const items = this.#items?.get(array);
    if (items === undefined) {
      return;
    }
    const { positions, offset } = items;
    if (isHead) {
      items.offset += distance;
      return;
    }
    positions.forEach((position, at) => {
      positions[at] = position + offset >= start ? position + distance : position;
    });
  }

  onKeyAdded(collection: Collection, key: unknown): void {
    const keys = this.#addedKeys?.get(collection) ?? (this.has(key) ? new Set() : undefined);
    if (keys !== undefined) {
      keys.delete(key);
      keys.add(key);
      this.#addedKeys ??= new Map();
      this.#addedKeys.set(collection, keys);
    }
  }

  /** Calls `visit` with each fresh object that is still in the state, and changes nothing. */
  visitStored(visit: (fresh: object) => void): void {
    this.#replaceValues((fresh) => {
      visit(fresh);
      return fresh;
    });
    for (const [collection, keys] of this.#addedKeys ?? []) {
      for (const key of keys) {
        if (this.has(key) && has(collection, key)) {
          visit(key);
        }
      }
    }
  }

  replaceAll(replace: Replace, orders: KeyOrders): void {
    this.#replaceValues(replace);
    // Replacing a key moves its entry to the end, so the keys that were added after it must move too.
    for (const [collection, keys] of this.#addedKeys ?? []) {
      for (const key of keys) {
        const value = valueAt(collection, key);
        const wasPresent = remove(collection, key);
        if (wasPresent) {
          const kept = this.has(key) ? replace(key) : key;
          put(collection, kept, value);
          orders.onDeleted(collection);
          orders.onAdded(collection, kept);
        }
      }
    }
  }

  #replaceValues(replace: Replace): void {
    for (const [object, key] of this.#fields) {
      const value = object[key];
      if (this.has(value)) {
        object[key] = replace(value);
      }
    }
    for (const [map, key] of this.#entries ?? []) {
      const value = valueAt(map, key);
      if (this.has(value)) {
        put(map, key, replace(value));
      }
    }
    for (const [array, { positions, offset }] of this.#items ?? []) {
      for (const position of positions) {
        const value = array[position + offset];
        if (this.has(value)) {
          array[position + offset] = replace(value);
        }
      }
    }
  }
}
