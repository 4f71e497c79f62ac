/** The changes of one group of entries, which can be rolled back. */

import { QueueHeads, RemovedRuns } from './scan-caches.ts';
import { mergedChanges, type Row, type RowChange, SortedChanges } from './sorted-changes.ts';
import type { RowKey, RowRange } from './state-key.ts';

/** The approximate memory overhead of one change: its key and its map entry. */
const CHANGE_BYTES = 100;

/** Rows that can be scanned. They do not change while a transaction is open. */
export interface RowSource {
  /** @param mayChange - True in a transaction that can write, which makes it likely that the rows are needed again. */
  rows(range: RowRange, mayChange: boolean): Iterator<Row, unknown>;
}

/** The position of a changed row. Rows are numbered in the order of their first change. */
type Slot = number;

/** What a running call of `atomically` needs to undo its changes. */
interface Level {
  readonly outer: Level | null;
  /** The rows from this slot on are new to the layer, so they are undone by dropping them. */
  readonly firstSlot: Slot;
  /** The first content of each older slot that the call has changed. */
  saved: Map<Slot, { readonly value: Uint8Array | null; readonly cost: number }> | null;
  readonly writeCount: number;
  readonly sizeBytes: number;
  readonly cost: number;
}

/**
 * Maps each changed key to its new value, or to `null` for a removed row. Values are replaced but never modified.
 *
 * The stack may overflow in any method. The outermost `atomically` must then still undo everything, so each method notes
 * how to undo a change before it makes that change.
 */
export class ChangeLayer {
  /** The number of calls of `set`. */
  writeCount = 0;
  /**
   * The sum of the costs that `set` has received during the outermost `atomically`. Only the last one of each row counts,
   * so the sum does not depend on the entries that share the group.
   */
  cost = 0;
  readonly #slots = new Map<RowKey, Slot>();
  readonly #keys: RowKey[] = [];
  readonly #values: (Uint8Array | null)[] = [];
  readonly #costs: number[] = [];
  /** The first `#sortedCount` slots, apart from later changes to those in `#outdated`. Most workloads never sort. */
  #sorted = SortedChanges.NONE;
  #sortedCount = 0;
  #outdated: Set<Slot> | null = null;
  #sizeBytes = 0;
  #level: Level | null = null;
  #removed: RemovedRuns | null = null;
  #heads: QueueHeads | null = null;
  /** Whether a changed row exists without this layer, for the rows that `addedRows` has looked up. */
  #existsBelow: Map<RowKey, boolean> | null = null;
  /**
   * The results of `TransactionScope.derive`, by row. A change of the row removes its result, and a rollback removes all.
   */
  readonly derived: Map<RowKey, unknown>;

  /** @param derived - The results of the previous group, if this layer follows it, and will be committed. */
  constructor(derived: Map<RowKey, unknown> = new Map()) {
    this.derived = derived;
  }

  get count(): number {
    return this.#keys.length;
  }

  get keys(): readonly RowKey[] {
    return this.#keys;
  }

  /** The approximate memory used by the changes. */
  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  /** Returns `undefined` if this layer has no change for the row. */
  get(key: RowKey): Uint8Array | null | undefined {
    const slot = this.#slots.get(key);
    return slot === undefined ? undefined : this.#values[slot];
  }

  set(key: RowKey, value: Uint8Array | null, cost = 0): void {
    this.writeCount += 1;
    this.derived.delete(key);
    const slot = this.#slots.get(key) ?? this.#add(key);
    const level = this.#level;
    if (level !== null && slot < level.firstSlot && level.saved?.has(slot) !== true) {
      level.saved ??= new Map();
      level.saved.set(slot, { value: this.#values[slot] ?? null, cost: this.#costs[slot] ?? 0 });
    }
    this.#sizeBytes += (value?.length ?? 0) - (this.#values[slot]?.length ?? 0);
    this.cost += cost - (this.#costs[slot] ?? 0);
    this.#store(slot, value, cost);
    this.#heads?.onChange(key, value === null);
    if (value !== null) {
      this.#removed?.onPut(key);
    }
  }

  /** Runs a function that changes rows, and rolls its changes back if it throws. Calls may be nested. */
  atomically<T>(change: () => T): T {
    const { writeCount, sizeBytes, cost } = this;
    const level: Level = { outer: this.#level, firstSlot: this.count, saved: null, writeCount, sizeBytes, cost };
    this.#level = level;
    try {
      const result = change();
      this.#keep(level);
      return result;
    } catch (error) {
      this.#rollBack(level);
      throw error;
    }
  }

  /** The changes in the order in which their rows were first changed. */
  *entries(fromSlot: Slot = 0): Generator<RowChange, void> {
    for (let slot = fromSlot; slot < this.#keys.length; slot += 1) {
      yield this.#changeAt(slot);
    }
  }

  /**
   * Returns the number of rows that this layer adds to a range, minus the number that it removes. `getBelow` reads a
   * row without this layer's changes. Its results are cached, so it must have the same rows in every call.
   */
  addedRows(range: RowRange, getBelow: (key: RowKey) => Uint8Array | null): number {
    this.#existsBelow ??= new Map();
    let count = 0;
    for (const [key, value] of mergedChanges(this.sources(range), range.isReverse)) {
      let exists = this.#existsBelow.get(key);
      if (exists === undefined) {
        exists = getBelow(key) !== null;
        this.#existsBelow.set(key, exists);
      }
      if (value !== null && !exists) {
        count += 1;
      } else if (value === null && exists) {
        count -= 1;
      }
    }
    return count;
  }

  /** A snapshot of the changes in a range, as sources for `mergedRows`, newest first. */
  sources(range: RowRange): readonly Iterator<RowChange, unknown>[] {
    const { count } = this;
    if (this.#sortedCount < count || this.#outdated !== null) {
      const outdated = Array.from(this.#outdated ?? [], (slot) => this.#changeAt(slot));
      this.#sorted = this.#sorted.with([...outdated, ...this.entries(this.#sortedCount)]);
      this.#sortedCount = count;
      this.#outdated = null;
    }
    return this.#sorted.sources(range);
  }

  /**
   * A snapshot of the merged rows in a range, with at least `limit` rows if there are that many. The results are
   * cached, so `below` must have the same rows in every call.
   */
  rowsOver(below: RowSource, range: RowRange, limit: number): IterableIterator<Row> {
    if (limit === 1) {
      this.#heads ??= new QueueHeads();
      return this.#heads.first(range, () => this.rowsOver(below, range, Number.POSITIVE_INFINITY)).values();
    }
    this.#removed ??= new RemovedRuns();
    return this.#removed.rows(range, (rest) => [...this.sources(rest), below.rows(rest, true)]);
  }

  #changeAt(slot: Slot): RowChange {
    return [this.#keys[slot] ?? '', this.#values[slot] ?? null];
  }

  #add(key: RowKey): Slot {
    const slot = this.#keys.push(key) - 1;
    this.#values.push(null);
    this.#costs.push(0);
    this.#slots.set(key, slot);
    this.#sizeBytes += CHANGE_BYTES + key.length;
    return slot;
  }

  #store(slot: Slot, value: Uint8Array | null, cost: number): void {
    if (slot < this.#sortedCount) {
      this.#outdated ??= new Set();
      this.#outdated.add(slot);
    }
    this.#values[slot] = value;
    this.#costs[slot] = cost;
  }

  /** Ends a level that has succeeded. An inner level is still open only if its own end has overflowed the stack. */
  #keep(level: Level): void {
    for (let ended = this.#level; ended !== null && ended !== level.outer; ended = ended.outer) {
      const { outer, saved } = ended;
      if (outer === null) {
        this.#clearCosts(ended);
      } else if (saved !== null) {
        for (const [slot, content] of saved) {
          if (slot < outer.firstSlot) {
            outer.saved ??= new Map();
            outer.saved.getOrInsert(slot, content);
          }
        }
      }
    }
    this.#level = level.outer;
  }

  #clearCosts({ firstSlot, saved }: Level): void {
    if (this.cost !== 0) {
      this.cost = 0;
      this.#costs.fill(0, firstSlot);
      for (const slot of saved?.keys() ?? []) {
        this.#costs[slot] = 0;
      }
    }
  }

  #rollBack(level: Level): void {
    const { firstSlot } = level;
    if (this.writeCount !== level.writeCount) {
      this.derived.clear();
      this.#removed = null;
      this.#heads = null;
      for (let ended = this.#level; ended !== null && ended !== level.outer; ended = ended.outer) {
        for (const [slot, { value, cost }] of ended.saved ?? []) {
          this.#store(slot, value, cost);
        }
      }
      for (let slot = firstSlot; slot < this.#keys.length; slot += 1) {
        this.#slots.delete(this.#keys[slot] ?? '');
      }
      this.#keys.length = firstSlot;
      this.#values.length = firstSlot;
      this.#costs.length = firstSlot;
      if (this.#sortedCount > firstSlot) {
        this.#sorted = SortedChanges.NONE;
        this.#sortedCount = 0;
        this.#outdated = null;
      }
    }
    this.#sizeBytes = level.sizeBytes;
    this.cost = level.cost;
    this.#level = level.outer;
  }
}
