/** A transaction that estimates by how much its command grows the state. Only a full state needs that. */

import { isObject } from '../data/state-containers.ts';
import { membersOf, ownBytesOf } from '../data/state-size.ts';
import { trackedOfView } from './access.ts';
import { Transaction } from './transaction.ts';

/** How many more values are visited of what a command has removed than of what it has added. */
const FURTHER_REMOVED_VALUES = 1000;

export class MeasuredTransaction extends Transaction {
  #primitiveBytes = 0;
  readonly #removed = new Set<object>();
  readonly #added = new Set<object>();

  protected override onChange(_: object, __: unknown, removed: readonly unknown[], added: readonly unknown[]): void {
    this.#note(removed, this.#removed, -1);
    this.#note(added, this.#added, 1);
  }

  /**
   * Returns the bytes that were added, less those that were removed. An object that has only moved counts for neither, so
   * this takes time in proportion to the new objects. Call it before the commit.
   */
  growthBytes(): number {
    const moved = new Set<object>();
    const added = weigh(this.#added, Number.POSITIVE_INFINITY, (object) => {
      const original = this.#originalOf(object);
      if (original !== null) {
        moved.add(original);
      }
      return original === null;
    });
    const isGone = (object: object): boolean => !moved.has(trackedOfView(object)?.original ?? object);
    const removed = weigh(this.#removed, 2 * added.count + FURTHER_REMOVED_VALUES, isGone);
    return this.#primitiveBytes + added.bytes - removed.bytes;
  }

  /** Returns `null` for an object that the command has created. The state holds originals, and new objects hold views. */
  #originalOf(object: object): object | null {
    const isStoredOriginal = this.#added.has(object) && this.fresh?.has(object) !== true;
    return isStoredOriginal ? object : (trackedOfView(object)?.original ?? null);
  }

  #note(values: readonly unknown[], objects: Set<object>, sign: number): void {
    values.forEach((value) => {
      if (isObject(value)) {
        objects.add(value);
      }
      this.#primitiveBytes += sign * ownBytesOf(isObject(value) ? null : value, false);
    });
  }
}

/** Adds up the objects for which `counts` is true, and their members, until `countMax` values have been visited. */
function weigh(
  roots: ReadonlySet<object>,
  countMax: number,
  counts: (object: object) => boolean,
): { readonly bytes: number; readonly count: number } {
  const referenceBytes = ownBytesOf(null, false);
  // A Set's iterator also visits what is added meanwhile.
  const objects = new Set(roots);
  let bytes = 0;
  let count = 0;
  for (const object of objects.values().filter(counts)) {
    bytes += ownBytesOf(object, false) - referenceBytes;
    for (const member of membersOf(object)
      .values()
      .flatMap((members) => Iterator.from(members))) {
      count += 1;
      if (count > countMax) {
        return { bytes, count };
      }
      bytes += isObject(member) ? referenceBytes : ownBytesOf(member, false);
      if (isObject(member)) {
        objects.add(member);
      }
    }
  }
  return { bytes, count };
}
