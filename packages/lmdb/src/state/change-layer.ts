/** Changes of rows that lie over what is stored. */
import type { Row } from './merged-rows.ts';
import { QueueHeads } from './queue-heads.ts';
import { RemovedRuns } from './removed-runs.ts';
import { type RowChange, SortedChanges } from './sorted-changes.ts';
import type { RowKey, RowRange } from './state-key.ts';

/** What a key and an entry of a map take, roughly. */
const CHANGE_BYTES = 100;

interface Replaced {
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
  #undo: Replaced[] | null = null;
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
  allOrNothing<T>(change: () => T): T {
    this.#undo = [];
    try {
      return change();
    } catch (error) {
      this.#takeBack(this.#undo);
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

  #takeBack(replaced: readonly Replaced[]): void {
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
