/** Caches that keep range scans fast while their rows have unwritten changes. */

import { mergedRows, type Row, type RowChange } from './sorted-changes.ts';
import type { RowKey, RowRange } from './state-key.ts';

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
export class QueueHeads {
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
