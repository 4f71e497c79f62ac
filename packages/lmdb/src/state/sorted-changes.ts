/** Changes of rows in the order of their keys. */
import type { RowKey, RowRange } from './state-key.ts';

/** A row and its new value; `null` when it was removed. */
export type RowChange = readonly [key: RowKey, value: Uint8Array | null];

/** In order, each key once. */
type Run = readonly RowChange[];

/** Each run is more than so many times as long as the one before it. */
const RUN_GROWTH = 8;

/**
 * Never changes: whoever reads it is not disturbed by what comes later, and what fails while the next one is made leaves
 * this one as it was. It consists of a few sorted runs, so that a few new changes don't cost a look at all others:
 *
 * ```text
 *   newest   [ c f ]                            hides what the runs below it say about the same keys
 *            [ a b c d e f g h i j k l ... ]
 *   oldest   [ a ................................................................ z ]
 * ```
 */
export class SortedChanges {
  static readonly NONE: SortedChanges = new SortedChanges([]);
  readonly #runs: readonly Run[];

  private constructor(runs: readonly Run[]) {
    this.#runs = runs;
  }

  /** With changes that are newer, in any order, but each key only once. */
  with(newer: Iterable<RowChange>): SortedChanges {
    let newest: Run = [...newer].sort(([a], [b]) => (a < b ? -1 : 1));
    let merged = 0;
    for (const run of this.#runs) {
      if (run.length > RUN_GROWTH * newest.length) {
        break;
      }
      newest = mergeRuns(newest, run);
      merged += 1;
    }
    return new SortedChanges([newest, ...this.#runs.slice(merged)]);
  }

  /** The changes of a range in its order, as sources for `mergedRows`, the newest first. */
  sources(range: RowRange): Iterator<RowChange, void>[] {
    return this.#runs.map((run) => changesIn(run, range));
  }
}

function* changesIn(run: Run, { from, to, isReverse }: RowRange): Generator<RowChange, void> {
  const step = isReverse ? -1 : 1;
  for (let at = isReverse ? firstNotBelow(run, to) - 1 : firstNotBelow(run, from); at >= 0; at += step) {
    const change = run.at(at);
    if (change === undefined || (isReverse ? change[0] < from : change[0] >= to)) {
      return;
    }
    yield change;
  }
}

/** Of two changes of a key, the newer one stays. */
function mergeRuns(newer: Run, older: Run): Run {
  const merged: RowChange[] = [];
  let at = 0;
  for (const change of newer) {
    for (let next = older[at]; next !== undefined && next[0] <= change[0]; next = older[at]) {
      if (next[0] < change[0]) {
        merged.push(next);
      }
      at += 1;
    }
    merged.push(change);
  }
  for (let next = older[at]; next !== undefined; next = older[at]) {
    merged.push(next);
    at += 1;
  }
  return merged;
}

function firstNotBelow(run: Run, key: RowKey): number {
  let low = 0;
  let high = run.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((run[middle]?.[0] ?? key) < key) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return low;
}
