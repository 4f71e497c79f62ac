/** The rows of a state, with the changes that are not written yet. */

import { ByteSlabs } from 'zlayer-consensus/toolkit';
import { firstUnwrittenKey } from '../disk/sliced-write.ts';
import type { StateEnvironment } from '../disk/state-environment.ts';
import { hashOfRow, NO_ROWS, type RowSum, type RunningSums } from '../rows/row-sums.ts';
import { RemovedRuns } from '../rows/scan-caches.ts';
import type { Row, RowChange } from '../rows/sorted-changes.ts';
import { KEYS_PREFIX, type RowKey, type RowRange } from '../rows/state-key.ts';
import type { StateRows } from '../rows/transaction-scope.ts';
import { ChangeWindow } from './change-window.ts';
import { hashOfKey, NO_SLOT } from './key-index.ts';

/** The limits of the remembered lookups: their number, and the size of one value. */
const LOOKUPS_MAX = Object.freeze({ count: 4096, valueBytes: 1024 });

/** A write in flight, or the last one if it has failed. */
interface Writing {
  readonly window: ChangeWindow;
  /** The applied index that the environment had before. */
  readonly fromIndex: number;
}

/** A read looks in `pending`, then in the window that is being written, and then in the environment. */
export class BufferedRows implements StateRows {
  readonly #environment: StateEnvironment;
  readonly #removed = new RemovedRuns();
  #pending = new ChangeWindow();
  #writing: Writing | null = null;
  /**
   * What commands have read in the environment since the last `add`. A command usually reads a row before it changes
   * it, and the sums then need the old value again.
   */
  readonly #lookups = new Map<RowKey, Uint8Array | null>();
  readonly #slabs = new ByteSlabs();

  constructor(environment: StateEnvironment) {
    this.#environment = environment;
  }

  /** The changes for the next write. */
  get pending(): ChangeWindow {
    return this.#pending;
  }

  get(key: RowKey, mayChange: boolean): Uint8Array | null {
    const [pending, writing] = [this.#pending, this.#writing?.window];
    const hash = hashOfKey(key);
    const slot = pending.find(key, hash);
    if (slot !== NO_SLOT) {
      return pending.valueAt(slot);
    }
    const written = writing?.find(key, hash) ?? NO_SLOT;
    return writing === undefined || written === NO_SLOT ? this.#getStored(key, mayChange) : writing.valueAt(written);
  }

  count(range: RowRange): number {
    return this.#environment.count(range) + this.#addedByWrite(range) + this.#pending.addedRows(range);
  }

  rows(range: RowRange, mayChange: boolean): Iterator<Row, unknown> {
    const hasChanges = this.#pending.hasChangesIn(range) || this.#writing?.window.hasChangesIn(range) === true;
    return hasChanges
      ? this.#removed.rows(range, (rest) => this.sources(rest, mayChange))
      : this.#storedRows(range, mayChange);
  }

  /** Sources for `mergedRows`, newest first. */
  sources(range: RowRange, mayChange = false): readonly Iterator<RowChange, unknown>[] {
    const writing = this.#writing === null ? [] : [this.#writing.window.changesIn(range)];
    return [this.#pending.changesIn(range), ...writing, this.#storedRows(range, mayChange)];
  }

  /**
   * Adds changes to `pending` and to the sums. No transaction may be open.
   * @param onUnreadable - Called if the old value of a row cannot be read. The row still changes, but the sums are wrong.
   */
  add(changes: Iterable<RowChange>, sums: RunningSums, onUnreadable: (error: unknown) => void): void {
    const pending = this.#pending;
    for (const [key, value] of changes) {
      const keyHash = hashOfKey(key);
      const slot = pending.find(key, keyHash);
      const before = slot === NO_SLOT ? this.#sumBelowPending(key, keyHash, onUnreadable) : pending.sumAt(slot);
      if (value === null && before === null) {
        continue;
      }
      if (value !== null) {
        this.#removed.onPut(key);
      }
      const hash = hashOfRow(key, value);
      const changed = slot === NO_SLOT ? pending.add(key, keyHash, before !== null) : slot;
      pending.set(changed, value, hash);
      if (value === null && pending.isStoredAt(changed) && !key.startsWith(KEYS_PREFIX)) {
        pending.removalCount += 1;
      }
      sums.addChange(key, hash - (before?.hash ?? 0), (value?.length ?? 0) - (before?.sizeBytes ?? 0));
    }
    this.#lookups.clear();
  }

  /** The size of the window that is being written; 0 if there is none. */
  get writingBytes(): number {
    return this.#writing?.window.sizeBytes ?? 0;
  }

  /** Returns `pending`, which no longer changes, and stays visible until `endWrite`. */
  beginWrite(fromIndex: number): ChangeWindow {
    const window = this.#pending;
    this.#writing = { window, fromIndex };
    this.#pending = new ChangeWindow();
    return window;
  }

  /** Call it when the environment has all changes of the write. */
  endWrite(): void {
    this.#writing = null;
    this.#lookups.clear();
  }

  #sumBelowPending(key: RowKey, keyHash: number, onUnreadable: (error: unknown) => void): RowSum | null {
    const writing = this.#writing?.window;
    const slot = writing?.find(key, keyHash) ?? NO_SLOT;
    if (writing !== undefined && slot !== NO_SLOT) {
      return writing.sumAt(slot);
    }
    try {
      const value = this.#getStored(key, false);
      return value && { hash: hashOfRow(key, value), sizeBytes: value.length };
    } catch (error) {
      onUnreadable(error);
      return NO_ROWS;
    }
  }

  #getStored(key: RowKey, isWorthKeeping: boolean): Uint8Array | null {
    const known = this.#lookups.size === 0 ? undefined : this.#lookups.get(key);
    if (known !== undefined) {
      return known;
    }
    const value = this.#environment.get(key);
    if (isWorthKeeping && this.#hasRoomFor(value)) {
      this.#lookups.set(key, value && this.#slabs.copyOf(value));
    }
    return value;
  }

  #storedRows(range: RowRange, isWorthKeeping: boolean): Iterator<Row, unknown> {
    const rows = this.#environment.rows(range);
    return isWorthKeeping ? this.#keeping(rows) : rows;
  }

  *#keeping(rows: Iterable<Row>): Generator<Row, void> {
    for (const row of rows) {
      if (this.#hasRoomFor(row[1])) {
        this.#lookups.set(row[0], row[1]);
      }
      yield row;
    }
  }

  #hasRoomFor(value: Uint8Array | null): boolean {
    return this.#lookups.size < LOOKUPS_MAX.count && (value?.length ?? 0) <= LOOKUPS_MAX.valueBytes;
  }

  /** Counts the part of the write that the environment lacks. Reads may see a commit before its promise resolves. */
  #addedByWrite(range: RowRange): number {
    if (this.#writing === null) {
      return 0;
    }
    const { window, fromIndex } = this.#writing;
    const isCommitted = this.#environment.applied().lastApplied.index !== fromIndex;
    const unwritten = isCommitted ? firstUnwrittenKey(this.#environment) : range.from;
    if (unwritten === null) {
      return 0;
    }
    return window.addedRows(unwritten <= range.from ? range : { ...range, from: unwritten });
  }
}
