/** The changes of one group of entries, which can be rolled back, with caches that keep range scans over them fast. */
import { mergedChanges, mergedRows, type Row, type RowChange, SortedChanges } from './sorted-changes.ts';
import type { RowKey, RowRange } from './state-key.ts';

/** The approximate memory overhead of one change: its key and its map entry. */
const CHANGE_BYTES = 100;

/** Rows that can be scanned. They do not change while a transaction is open. */
export interface RowSource {
  /** @param mayChange - True in a transaction that can write, which makes it likely that the rows are needed again. */
  rows(range: RowRange, mayChange: boolean): Iterator<Row, unknown>;
}

interface UndoRecord {
  readonly key: RowKey;
  readonly before: Uint8Array | null | undefined;
  /** The size of the layer before this change. */
  readonly sizeBytes: number;
}

/** Maps each changed key to its new value, or to `null` for a removed row. Values are replaced but never modified. */
export class ChangeLayer {
  /** The number of calls of `set`. */
  writeCount = 0;
  readonly #changes = new Map<RowKey, Uint8Array | null>();
  #sorted = SortedChanges.NONE;
  /**
   * The changes that are not in `#sorted` yet. Sorting is deferred to the first range scan; most workloads have none.
   */
  #unsorted: Map<RowKey, Uint8Array | null> = this.#changes;
  #sizeBytes = 0;
  /** The undo log of the running `atomically` call. */
  #undo: UndoRecord[] | null = null;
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
    return this.#changes.size;
  }

  /** The approximate memory used by the changes. */
  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  /** Returns `undefined` if this layer has no change for the row. */
  get(key: RowKey): Uint8Array | null | undefined {
    return this.#changes.get(key);
  }

  set(key: RowKey, value: Uint8Array | null): void {
    this.writeCount += 1;
    const before = this.#changes.get(key);
    this.#undo?.push({ key, before, sizeBytes: this.#sizeBytes });
    this.derived.delete(key);
    this.#changes.set(key, value);
    if (this.#unsorted !== this.#changes) {
      this.#unsorted.set(key, value);
    }
    this.#heads?.onChange(key, value === null);
    if (value !== null) {
      this.#removed?.onPut(key);
    }
    if (before === undefined) {
      this.#sizeBytes += CHANGE_BYTES + key.length;
    }
    this.#sizeBytes += (value?.byteLength ?? 0) - (before?.byteLength ?? 0);
  }

  /** Runs a function that changes rows, and rolls its changes back if it throws. Calls may be nested. */
  atomically<T>(change: () => T): T {
    const outer = this.#undo;
    const undo = outer ?? [];
    const start = undo.length;
    this.#undo = undo;
    try {
      return change();
    } catch (error) {
      this.#rollBack(undo.splice(start));
      throw error;
    } finally {
      this.#undo = outer;
    }
  }

  /** The changes in insertion order. */
  entries(): Iterable<RowChange> {
    return this.#changes;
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
    if (this.#unsorted.size > 0) {
      const sorted = this.#sorted.with(this.#unsorted);
      const unsorted = new Map<RowKey, Uint8Array | null>();
      // Assign only after both are built, so that a failure (such as a stack overflow) leaves the layer consistent.
      this.#sorted = sorted;
      this.#unsorted = unsorted;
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

  #rollBack(replaced: readonly UndoRecord[]): void {
    if (replaced.length === 0) {
      return;
    }
    this.derived.clear();
    this.#removed = null;
    this.#heads = null;
    for (const { key, before, sizeBytes } of replaced.toReversed()) {
      if (before === undefined) {
        this.#changes.delete(key);
      } else {
        this.#changes.set(key, before);
      }
      this.#sizeBytes = sizeBytes;
    }
    this.#sorted = SortedChanges.NONE;
    this.#unsorted = this.#changes;
  }
}

/** A key range `[from, to)` that is known to contain no rows. */
interface RemovedRun {
  readonly from: RowKey;
  readonly to: RowKey;
}

/** The number of runs to remember. Every put is compared with each run. The least recently used is evicted. */
const RUNS_MAX = 16;

/**
 * Remembers key ranges whose rows have all been removed. Until the removals are written to disk, a range scan has to
 * skip each of them. Without this cache, a table that is used as a queue would rescan all dequeued rows every time it
 * looks for its head.
 */
export class RemovedRuns {
  #runs: readonly RemovedRun[] = [];
  #putCount = 0;

  /** Like `mergedRows`, but skips the leading removed rows that an earlier scan of the range has already passed. */
  rows(range: RowRange, sources: (range: RowRange) => readonly Iterator<RowChange, unknown>[]): Generator<Row, void> {
    const { from, to, isReverse, isAfterFrom = false } = range;
    const known = this.#runs.find((run) =>
      isReverse ? run.to === to && run.from > from : run.from === from && run.to < to,
    );
    let rest = range;
    if (known !== undefined) {
      rest = isReverse ? { ...range, to: known.from } : { from: known.to, to, isReverse };
    }
    const putCount = this.#putCount;
    return mergedRows(sources(rest), isReverse, (key) => {
      // Record the empty range only if no row was put since the scan began. The scan does not see such a row, which
      // might lie within the range.
      const wasRowPut = putCount !== this.#putCount;
      if (!isAfterFrom && key !== from && !wasRowPut) {
        const run = isReverse ? { from: key, to } : { from, to: key };
        this.#runs = [run, ...this.#runs.filter((other) => other !== known)].slice(0, RUNS_MAX);
      }
    });
  }

  /** Must be called for every row that is put into the sources, before the next range is read. */
  onPut(key: RowKey): void {
    this.#putCount += 1;
    const isBroken = ({ from, to }: RemovedRun): boolean => from <= key && key < to;
    if (this.#runs.some(isBroken)) {
      this.#runs = this.#runs.filter((run) => !isBroken(run));
    }
  }
}

interface Head {
  readonly range: RowRange;
  /** The current first rows of the range. More rows may follow. */
  rows: Row[];
  /** The number of rows to read next time. It grows only if all rows of the last read were consumed. */
  count: number;
}

/** The number of ranges to cache. Every change is compared with each of them. */
const HEADS_MAX = 8;
const READ_AHEAD = Object.freeze({ growth: 4, rowsMax: 64, bytesMax: 64 * 1024 });

/** Reads ahead in ranges that are used as queues, because seeking to a row costs far more than reading the next one. */
class QueueHeads {
  #heads: readonly Head[] = [];

  /** Returns the first row of a range as a one-element array, or an empty array if there is none. */
  first(range: RowRange, read: () => Iterable<Row>): Row[] {
    const known = this.#heads.find(
      ({ range: { from, to, isReverse } }) => from === range.from && to === range.to && isReverse === range.isReverse,
    );
    if (known !== undefined && known.rows.length > 0) {
      return known.rows.slice(0, 1);
    }
    const rows: Row[] = [];
    let sizeBytes = 0;
    for (const row of read()) {
      rows.push(row);
      sizeBytes += row[1].byteLength;
      if (rows.length >= (known?.count ?? 1) || sizeBytes >= READ_AHEAD.bytesMax) {
        break;
      }
    }
    const head = { range, rows, count: Math.min(READ_AHEAD.growth * rows.length, READ_AHEAD.rowsMax) };
    this.#heads = [head, ...this.#heads.filter((other) => other !== known)].slice(0, HEADS_MAX);
    return rows.slice(0, 1);
  }

  /** Updates or discards the cached rows that a change affects. Must be called for every change. */
  onChange(key: RowKey, isRemoval: boolean): void {
    for (const head of this.#heads) {
      const { from, to, isReverse } = head.range;
      const last = head.rows.at(-1)?.[0];
      if (isRemoval && key === head.rows[0]?.[0]) {
        head.rows.shift();
      } else if (last !== undefined) {
        const isInCachedPart = isReverse ? last <= key && key < to : from <= key && key <= last;
        if (isInCachedPart) {
          head.rows = [];
          head.count = 1;
        }
      }
    }
  }
}
