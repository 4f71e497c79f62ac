/**
 * Sorts more rows than the JavaScript heap can hold, by a merge sort whose runs are buffers. As objects, small rows need
 * many times as much heap as the state that they come from, and one `Map` holds at most 2^24 of them.
 */

import { ChangeLayer } from '../rows/change-layer.ts';
import { mergedRows, type Row } from '../rows/sorted-changes.ts';
import { ALL_ROWS, type RowKey } from '../rows/state-key.ts';
import { encodeFrame, rowsOfFrame } from '../snapshots/snapshot-format.ts';

/** Rows move from the heap to a run once they have this size. */
const RUN_BYTES = 2 * 1024 * 1024;

/** The number of sources in one merge. `mergedRows` compares the heads of all its sources for each row. */
const MERGE_WIDTH = 8;

export class RowSorter {
  /** Sorted frames of rows, oldest first. */
  readonly #runs: Uint8Array[] = [];
  #recent = new ChangeLayer();

  /** Adds a row. It replaces an earlier row with the same key. */
  add(key: RowKey, value: Uint8Array): void {
    this.#recent.set(key, value);
    if (this.#recent.sizeBytes >= RUN_BYTES) {
      this.#endRun();
    }
  }

  /** Returns the rows in key order, and their encoded size including replaced rows. */
  finish(): { readonly rows: Iterable<Row>; readonly sizeBytes: number } {
    this.#endRun();
    return {
      rows: merge(this.#runs.toReversed()),
      sizeBytes: this.#runs.reduce((sum, run) => sum + run.byteLength, 0),
    };
  }

  #endRun(): void {
    const rows = [...mergedRows(this.#recent.sources(ALL_ROWS), false)];
    this.#runs.push(encodeFrame({ type: 'rows', rows }));
    this.#recent = new ChangeLayer();
  }
}

/** Merges runs, which are given newest first. */
function merge(runs: readonly Uint8Array[]): Generator<Row, void> {
  if (runs.length <= MERGE_WIDTH) {
    return mergedRows(runs.map(rowsOfFrame), false);
  }
  const runsPerSource = Math.ceil(runs.length / MERGE_WIDTH);
  const sources: Generator<Row, void>[] = [];
  for (let start = 0; start < runs.length; start += runsPerSource) {
    sources.push(merge(runs.slice(start, start + runsPerSource)));
  }
  return mergedRows(sources, false);
}
