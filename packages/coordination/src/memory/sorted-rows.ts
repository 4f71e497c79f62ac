/** Rows in the order of their keys, in memory. Never changed: each change makes new ones that share most of the old. */
import type { TableKey, TableRange } from '../core/tables.ts';

export type MemoryRow = readonly [TableKey, unknown];
type Chunk = readonly MemoryRow[];

/** A change copies the rows of one chunk, and the list of all chunks. */
const CHUNK_ROWS_MAX = 256;

export class SortedRows {
  static readonly EMPTY: SortedRows = new SortedRows([]);

  /** In order, none of them empty. */
  readonly chunks: readonly Chunk[];

  constructor(chunks: readonly Chunk[]) {
    this.chunks = chunks;
  }

  get(key: TableKey): unknown {
    const { chunk, at, isFound } = this.#find(key);
    return isFound ? this.chunks[chunk]?.[at]?.[1] : undefined;
  }

  with(key: TableKey, value: unknown): SortedRows {
    const { chunk, at, isFound } = this.#find(key);
    const rows = (this.chunks[chunk] ?? []).toSpliced(at, isFound ? 1 : 0, [key, value]);
    const half = rows.length / 2;
    const parts = rows.length <= CHUNK_ROWS_MAX ? [rows] : [rows.slice(0, half), rows.slice(half)];
    return new SortedRows(this.chunks.toSpliced(chunk, 1, ...parts));
  }

  without(key: TableKey): SortedRows {
    const { chunk, at, isFound } = this.#find(key);
    if (!isFound) {
      return this;
    }
    const rows = (this.chunks[chunk] ?? []).toSpliced(at, 1);
    const before = this.chunks[chunk - 1];
    // What a compaction leaves are single rows, far from each other.
    if (before !== undefined && before.length + rows.length <= CHUNK_ROWS_MAX / 2) {
      return new SortedRows(this.chunks.toSpliced(chunk - 1, 2, [...before, ...rows]));
    }
    return new SortedRows(this.chunks.toSpliced(chunk, 1, ...(rows.length === 0 ? [] : [rows])));
  }

  *range({ from, to, limit = Number.POSITIVE_INFINITY }: TableRange<TableKey> = {}): IterableIterator<MemoryRow> {
    const first = from === undefined ? { chunk: 0, at: 0 } : this.#find(from);
    let { at } = first;
    let left = limit;
    for (let chunk = first.chunk; chunk < this.chunks.length; chunk += 1) {
      for (const row of (this.chunks[chunk] ?? []).slice(at)) {
        if (left <= 0 || (to !== undefined && compareKeys(row[0], to) >= 0)) {
          return;
        }
        left -= 1;
        yield row;
      }
      at = 0;
    }
  }

  /** Where the key is or belongs. */
  #find(key: TableKey): { readonly chunk: number; readonly at: number; readonly isFound: boolean } {
    // The last chunk that does not begin after the key.
    const chunk = Math.max(0, countBefore(this.chunks, firstKey, key, true) - 1);
    const rows = this.chunks[chunk] ?? [];
    const at = countBefore(rows, keyOf, key, false);
    const row = rows[at];
    return { chunk, at, isFound: row !== undefined && compareKeys(row[0], key) === 0 };
  }
}

const keyOf = ([key]: MemoryRow): TableKey => key;
const firstKey = ([first]: Chunk): TableKey => first?.[0] ?? '';

/** How many of the sorted items have a key before this one, or, if `isInclusive`, the same key. */
function countBefore<T>(items: readonly T[], keyOfItem: (item: T) => TableKey, key: TableKey, isInclusive: boolean) {
  let from = 0;
  let to = items.length;
  while (from < to) {
    const middle = (from + to) >>> 1;
    // A cast: it is less than the length.
    const order = compareKeys(keyOfItem(items[middle] as T), key);
    if (order < 0 || (isInclusive && order === 0)) {
      from = middle + 1;
    } else {
      to = middle;
    }
  }
  return from;
}

/** All keys of a table have the same shape. */
function compareKeys(left: TableKey, right: TableKey): number {
  if (typeof left === 'string' || typeof right === 'string') {
    return left < right ? -1 : left > right ? 1 : 0;
  }
  // No iterator: this is what a state in memory spends most of its time with.
  for (let index = 0; index < left.length; index += 1) {
    const [part, other] = [left[index], right[index]];
    if (part === undefined || other === undefined || part > other) {
      return 1;
    }
    if (part < other) {
      return -1;
    }
  }
  return left.length - right.length;
}
