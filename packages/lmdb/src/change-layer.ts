/** Changes of rows that lie over what is stored. */
import { mergedRows, type Row, type RowChange, SortedChanges } from './sorted-changes.ts';
import type { RowKey, RowRange } from './state-key.ts';

/** What a key and an entry of a map take, roughly. */
const CHANGE_BYTES = 100;

interface UndoRecord {
  readonly key: RowKey;
  readonly before: Uint8Array | null | undefined;
  /** Of all changes, before this one. */
  readonly sizeBytes: number;
}

/** By key: the new value, or `null` for a row that was removed. Values are never changed, only replaced. */
export class ChangeLayer {
  readonly #changes = new Map<RowKey, Uint8Array | null>();
  #sorted = SortedChanges.NONE;
  /** What `#sorted` lacks: everything until somebody asks for an order, which nobody does in most workloads. */
  #unsorted: Map<RowKey, Uint8Array | null> = this.#changes;
  #sizeBytes = 0;
  /** What was there before each change that may be taken back. */
  #undo: UndoRecord[] | null = null;
  #removed: RemovedRuns | null = null;
  #heads: QueueHeads | null = null;

  get count(): number {
    return this.#changes.size;
  }

  /** What the changes take in memory, roughly. */
  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  /** `undefined` when this layer says nothing about the row. */
  get(key: RowKey): Uint8Array | null | undefined {
    return this.#changes.get(key);
  }

  set(key: RowKey, value: Uint8Array | null): void {
    const before = this.#changes.get(key);
    this.#undo?.push({ key, before, sizeBytes: this.#sizeBytes });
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

  /** Runs a function that changes rows. When it throws, nothing of that remains. */
  atomically<T>(change: () => T): T {
    this.#undo = [];
    try {
      return change();
    } catch (error) {
      this.#rollBack(this.#undo);
      throw error;
    } finally {
      this.#undo = null;
    }
  }

  /** In the order in which the keys came. */
  entries(): Iterable<RowChange> {
    return this.#changes;
  }

  /** Takes over newer changes. */
  absorb(newer: ChangeLayer): void {
    for (const [key, value] of newer.#changes) {
      this.set(key, value);
    }
  }

  /** The changes of a range as they are now, as sources for `mergedRows`, the uppermost first. */
  sources(range: RowRange): readonly Iterator<RowChange, unknown>[] {
    if (this.#unsorted.size > 0) {
      const sorted = this.#sorted.with(this.#unsorted);
      const unsorted = new Map<RowKey, Uint8Array | null>();
      // Nothing is replaced before all is there: whoever looks at an order may fail, but can't change what others see.
      this.#sorted = sorted;
      this.#unsorted = unsorted;
    }
    return this.#sorted.sources(range);
  }

  /** The rows of a range as they are now, at least `limit` if there are as many. `below` has the same rows in all calls. */
  rowsOver(below: Pick<ChangeLayer, 'sources'>, range: RowRange, limit: number): IterableIterator<Row> {
    if (limit === 1) {
      this.#heads ??= new QueueHeads();
      return this.#heads.first(range, () => this.rowsOver(below, range, Number.POSITIVE_INFINITY)).values();
    }
    this.#removed ??= new RemovedRuns();
    return this.#removed.rows(range, (rest) => [...this.sources(rest), ...below.sources(rest)]);
  }

  #rollBack(replaced: readonly UndoRecord[]): void {
    if (replaced.length === 0) {
      return;
    }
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

/**
 * Stretches of keys whose rows were all removed. Until that is written, each of them stands in the way of a range, and a
 * queue would pass all that it has given out whenever it looks for its head.
 */
/** No row has a key from `from` to before `to`. */
interface RemovedRun {
  readonly from: RowKey;
  readonly to: RowKey;
}

/** Every change is compared with each. The one that was used longest ago goes. */
const RUNS_MAX = 16;

export class RemovedRuns {
  #runs: readonly RemovedRun[] = [];
  #putCount = 0;

  /** As `mergedRows` of the sources of a range, without looking again at the removed rows that it began with before. */
  rows(range: RowRange, sources: (range: RowRange) => readonly Iterator<RowChange, unknown>[]): Generator<Row, void> {
    const { from, to, isReverse, isAfterFrom = false } = range;
    const known = this.#runs.find((run) =>
      isReverse ? run.to === to && run.from > from : run.from === from && run.to < to,
    );
    const rest =
      known === undefined ? range : isReverse ? { ...range, to: known.from } : { from: known.to, to, isReverse };
    const putCount = this.#putCount;
    return mergedRows(sources(rest), isReverse, (key) => {
      // The sources don't show what was put after they were made.
      if (!isAfterFrom && key !== from && putCount === this.#putCount) {
        const run = isReverse ? { from: key, to } : { from, to: key };
        this.#runs = [run, ...this.#runs.filter((other) => other !== known)].slice(0, RUNS_MAX);
      }
    });
  }

  /** To be told every row that is put into the sources, before the next range is read. */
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
  /** What the range begins with now; more may follow. */
  rows: Row[];
  /** How many are read next: more only if all of these were taken. */
  count: number;
}

/** Every change is compared with each. */
const HEADS_MAX = 8;
const READ_AHEAD = Object.freeze({ growth: 4, rowsMax: 64, bytesMax: 64 * 1024 });

class QueueHeads {
  #heads: readonly Head[] = [];

  /** The first of the rows of a range, if it has any. */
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

  /** To be told every change. */
  onChange(key: RowKey, isRemoval: boolean): void {
    for (const head of this.#heads) {
      const { from, to, isReverse } = head.range;
      const last = head.rows.at(-1)?.[0];
      if (isRemoval && key === head.rows[0]?.[0]) {
        head.rows.shift();
      } else if (last !== undefined && (isReverse ? last <= key && key < to : from <= key && key <= last)) {
        head.rows = [];
        head.count = 1;
      }
    }
  }
}
