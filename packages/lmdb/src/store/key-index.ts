/**
 * Numbers the keys of a window, and finds them by equality and by order. A large `Map` compares a new key with several
 * others, each of which is a cache miss, and a list would have to be sorted in one turn of the event loop.
 */

import { systemRandom } from 'zlayer-consensus/toolkit';
import type { RowKey, RowRange } from '../rows/state-key.ts';

/** The number of a key: 0 for the first that was added, and so on. */
export type Slot = number;

export const NO_SLOT: Slot = -1;

/** A longer leaf is split. An insertion moves half a leaf, on average. */
const LEAF_KEYS_MAX = 128;

const CELLS_MIN = 64;

/** No result depends on the hash. It is seeded at random, so that callers cannot choose keys that collide. */
const SEED = Math.floor(systemRandom.next() * 2 ** 32) | 0;

export function hashOfKey(key: RowKey): number {
  let hash = SEED;
  let at = key.length - 1;
  for (; at > 0; at -= 2) {
    hash = Math.imul(hash ^ key.charCodeAt(at) ^ (key.charCodeAt(at - 1) << 8), 0x85eb_ca6b);
    hash ^= hash >>> 15;
  }
  return Math.imul(hash ^ key.length, 0xc2b2_ae35);
}

/** It must not change while a cursor is in use. */
export class KeyIndex {
  /** The key of each slot. */
  readonly keys: RowKey[] = [];
  /** A hash table with linear probing, which is at most half full. A cell has a hash and a slot plus 1, or two zeros. */
  #cells = new Int32Array(2 * CELLS_MIN);
  /** The listed slots in the order of their keys, as a B+ tree with two levels. */
  readonly #leaves: Slot[][] = [[]];
  /** For each leaf but the first, a slot whose key is above all earlier leaves, and not above the leaf's own keys. */
  readonly #bounds: Slot[] = [];

  /** @param hash - The result of `hashOfKey`. */
  find(key: RowKey, hash: number): Slot {
    const cells = this.#cells;
    for (let at = homeOf(hash, cells); cells[at + 1] !== 0; at = (at + 2) & (cells.length - 1)) {
      const slot = (cells[at + 1] ?? 0) - 1;
      if (cells[at] === hash && this.keys[slot] === key) {
        return slot;
      }
    }
    return NO_SLOT;
  }

  /** Gives a new key its slot. Cursors skip it until it is listed. */
  add(key: RowKey, hash: number): Slot {
    if (4 * this.keys.length >= this.#cells.length) {
      this.#grow();
    }
    this.keys.push(key);
    insert(this.#cells, hash, this.keys.length);
    return this.keys.length - 1;
  }

  list(slot: Slot): void {
    const key = this.keys[slot] ?? '';
    const number = this.#countUpTo(this.#bounds, key);
    const leaf = this.#leaves[number] ?? [];
    leaf.splice(this.#countUpTo(leaf, key), 0, slot);
    if (leaf.length > LEAF_KEYS_MAX) {
      const upper = leaf.splice(LEAF_KEYS_MAX / 2);
      this.#leaves.splice(number + 1, 0, upper);
      this.#bounds.splice(number, 0, upper[0] ?? slot);
    }
  }

  /** The slot must be listed. */
  unlist(slot: Slot): void {
    const key = this.keys[slot] ?? '';
    const number = this.#countUpTo(this.#bounds, key);
    const leaf = this.#leaves[number] ?? [];
    leaf.splice(leaf.indexOf(slot), 1);
    if (leaf.length === 0 && this.#bounds.length > 0) {
      this.#leaves.splice(number, 1);
      this.#bounds.splice(Math.max(0, number - 1), 1);
    }
  }

  /** Returns a function that gives the next listed slot of the range in each call, and then `NO_SLOT`. */
  cursor({ from, to, isReverse, isAfterFrom = false }: RowRange): () => Slot {
    const start = isReverse ? to : from;
    const step = isReverse ? -1 : 1;
    let number = this.#countUpTo(this.#bounds, start);
    let leaf = this.#leaves[number];
    // The position of the last key that is not above `start`.
    let at = this.#countUpTo(leaf ?? [], start) - 1;
    const isAtStart = at >= 0 && this.keys[leaf?.[at] ?? 0] === start;
    const isIncluded = isReverse ? !isAtStart : isAtStart && !isAfterFrom;
    if (!isIncluded) {
      at += step;
    }
    return () => {
      while (leaf !== undefined && (at < 0 || at >= leaf.length)) {
        number += step;
        leaf = this.#leaves[number];
        at = isReverse ? (leaf?.length ?? 0) - 1 : 0;
      }
      const slot = leaf?.[at];
      if (slot === undefined) {
        return NO_SLOT;
      }
      at += step;
      const key = this.keys[slot] ?? '';
      return (isReverse ? key >= from : key < to) ? slot : NO_SLOT;
    };
  }

  /** Returns the number of sorted slots whose keys are not above `key`. */
  #countUpTo(slots: readonly Slot[], key: RowKey): number {
    let low = 0;
    let high = slots.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (key < (this.keys[slots[middle] ?? 0] ?? key)) {
        high = middle;
      } else {
        low = middle + 1;
      }
    }
    return low;
  }

  #grow(): void {
    const old = this.#cells;
    this.#cells = new Int32Array(2 * old.length);
    for (let at = 0; at < old.length; at += 2) {
      const value = old[at + 1] ?? 0;
      if (value !== 0) {
        insert(this.#cells, old[at] ?? 0, value);
      }
    }
  }
}

/** Uses the high bits of the hash, which are mixed best. */
function homeOf(hash: number, cells: Int32Array): number {
  return 2 * (hash >>> (Math.clz32(cells.length) + 2));
}

function insert(cells: Int32Array, hash: number, value: number): void {
  let at = homeOf(hash, cells);
  while (cells[at + 1] !== 0) {
    at = (at + 2) & (cells.length - 1);
  }
  cells[at] = hash;
  cells[at + 1] = value;
}
