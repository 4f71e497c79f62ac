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

/** A row that is there. */
export type Row = readonly [key: RowKey, value: Uint8Array];

interface Source {
  readonly changes: Iterator<RowChange, unknown>;
  head: RowChange | null;
}

/**
 * Rows in order, from sources in that order, the uppermost first. Each is read no further than needed, and closed at the
 * end or by `return`. If they begin with removed rows, `onSkipped` is told the last of those.
 */
export function* mergedRows(
  sources: readonly Iterator<RowChange, unknown>[],
  isReverse: boolean,
  onSkipped?: (key: RowKey) => void,
): Generator<Row, void> {
  try {
    const open: Source[] = sources.map((changes) => ({ changes, head: headOf(changes) }));
    let skipped: RowKey | null = null;
    let change = firstOf(open, isReverse);
    for (; change?.[1] === null; change = firstAfter(change[0], open, isReverse)) {
      [skipped] = change;
    }
    if (skipped !== null) {
      onSkipped?.(skipped);
    }
    for (; change !== null; change = firstAfter(change[0], open, isReverse)) {
      if (change[1] !== null) {
        // A cast: it has a value.
        yield change as Row;
      }
    }
  } finally {
    for (const changes of sources) {
      changes.return?.();
    }
  }
}

/** All sources go on behind `key`, which is the first that they have. */
function firstAfter(key: RowKey, sources: readonly Source[], isReverse: boolean): RowChange | null {
  for (const source of sources) {
    if (source.head?.[0] === key) {
      source.head = headOf(source.changes);
    }
  }
  return firstOf(sources, isReverse);
}

function headOf(changes: Iterator<RowChange, unknown>): RowChange | null {
  const { done, value } = changes.next();
  return done === true ? null : value;
}

/** Of equal keys, that of the uppermost. */
function firstOf(sources: readonly Source[], isReverse: boolean): RowChange | null {
  let first: RowChange | null = null;
  for (const { head } of sources) {
    if (head === null) {
      continue;
    }
    if (first === null || (isReverse ? head[0] > first[0] : head[0] < first[0])) {
      first = head;
    }
  }
  return first;
}
