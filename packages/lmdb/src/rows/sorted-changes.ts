/** Row changes in key order, and the merging of several sorted layers into one sequence of rows. */
import type { RowKey, RowRange } from './state-key.ts';

/** A key and its new value, or `null` if the row was removed. */
export type RowChange = readonly [key: RowKey, value: Uint8Array | null];

/** Changes sorted by key, with at most one per key. */
type Run = readonly RowChange[];

/** Each run is more than this many times as long as the next newer run. */
const RUN_GROWTH = 8;

/**
 * An immutable, sorted set of changes. Readers are not affected by later changes, and a failure in `with` leaves the
 * set intact. Like an LSM tree, it consists of a few sorted runs, so adding a few changes does not re-sort the rest:
 *
 * ```text
 *   newest   [ c f ]                            overrides the same keys in the runs below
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

  /** Returns a new set that includes `newer`, which may be unsorted but must not repeat a key. */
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

  /** The changes in a range, in the range's direction, as sources for `mergedRows`, newest first. */
  sources(range: RowRange): Iterator<RowChange, void>[] {
    return this.#runs.map((run) => changesIn(run, range));
  }
}

function* changesIn(run: Run, { from, to, isReverse }: RowRange): Generator<RowChange, void> {
  const step = isReverse ? -1 : 1;
  const start = isReverse ? firstNotBelow(run, to) - 1 : firstNotBelow(run, from);
  for (let at = start; at >= 0; at += step) {
    const change = run.at(at);
    if (change === undefined) {
      return;
    }
    const isBeyondRange = isReverse ? change[0] < from : change[0] >= to;
    if (isBeyondRange) {
      return;
    }
    yield change;
  }
}

/** Merges two runs. If both have a key, the newer change wins. */
function mergeRuns(newer: Run, older: Run): Run {
  const merged: RowChange[] = [];
  let at = 0;
  let next = older[at];
  for (const change of newer) {
    while (next !== undefined && next[0] <= change[0]) {
      if (next[0] < change[0]) {
        merged.push(next);
      }
      at += 1;
      next = older[at];
    }
    merged.push(change);
  }
  while (next !== undefined) {
    merged.push(next);
    at += 1;
    next = older[at];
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

/** An existing row. */
export type Row = readonly [key: RowKey, value: Uint8Array];

interface Source {
  readonly changes: Iterator<RowChange, unknown>;
  head: RowChange | null;
}

/**
 * Merges sorted sources, newest first, into a sorted sequence of rows. Each source is read lazily, and is closed when
 * the iteration ends or returns. If the sequence starts with removed rows, `onSkipped` receives the last of their keys.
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
    while (change?.[1] === null) {
      [skipped] = change;
      change = firstAfter(skipped, open, isReverse);
    }
    if (skipped !== null) {
      onSkipped?.(skipped);
    }
    while (change !== null) {
      if (change[1] !== null) {
        // Safe: the value is not null.
        yield change as Row;
      }
      change = firstAfter(change[0], open, isReverse);
    }
  } finally {
    for (const changes of sources) {
      changes.return?.();
    }
  }
}

/** Like `mergedRows`, but includes the removals. It does not close the sources, so they must be in memory. */
export function* mergedChanges(
  sources: readonly Iterator<RowChange, unknown>[],
  isReverse: boolean,
): Generator<RowChange, void> {
  const open: Source[] = sources.map((changes) => ({ changes, head: headOf(changes) }));
  for (let change = firstOf(open, isReverse); change !== null; change = firstAfter(change[0], open, isReverse)) {
    yield change;
  }
}

/** Advances the sources past `key`, their current first key, and returns the next change. */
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

/** The first change in iteration order. If keys are equal, the newest source wins. */
function firstOf(sources: readonly Source[], isReverse: boolean): RowChange | null {
  let first: RowChange | null = null;
  for (const { head } of sources) {
    if (head === null) {
      continue;
    }
    if (first === null) {
      first = head;
      continue;
    }
    const comesEarlier: boolean = isReverse ? head[0] > first[0] : head[0] < first[0];
    if (comesEarlier) {
      first = head;
    }
  }
  return first;
}
