/**
 * Tells whether a write has touched what a query has read, so that a watch runs again only then. A query's *reads* are
 * ranges of keys: a lookup is the range of one key, and a scan ends at the last row that it has returned. Ranges also catch
 * the rows that did not exist.
 */

import type { TrackedReads } from 'zlayer-consensus/ports';
import { firstNotBefore } from 'zlayer-consensus/toolkit';
import type { Row } from '../rows/sorted-changes.ts';
import { RECORDS, type RowKey, type RowRange } from '../rows/state-key.ts';
import { REQUEST_VERSION_RECORD } from '../rows/stored-versions.ts';
import type { StateRows } from '../rows/transaction-scope.ts';

/**
 * The size of the spans that one query records, of which each counts with `spanBytes` more. Its further reads share one
 * span, from the lowest of their keys to the highest.
 */
const READS = Object.freeze({ bytesMax: 512 * 1024, spanBytes: 64 });

/** The size of the keys that `RecentChanges` keeps, of which each counts with `keyBytes` more. A slower watch runs again. */
const RECENT = Object.freeze({ bytesMax: 4 * 1024 * 1024, keyBytes: 48 });

const VERSION_KEY = RECORDS + REQUEST_VERSION_RECORD;

/** The keys in `[from, to)`. */
interface Span {
  from: RowKey;
  to: RowKey;
}

/** The keys that the latest groups of entries have changed. */
export class RecentChanges {
  /** The number of groups so far. */
  count = 0;
  readonly #groups: { readonly keys: readonly RowKey[]; readonly sizeBytes: number }[] = [];
  #sizeBytes = 0;
  /** Most watches were last checked at the same count. */
  #sorted: { readonly since: number; readonly keys: readonly RowKey[] } | null = null;

  add(keys: readonly RowKey[]): void {
    const sizeBytes = keys.reduce<number>((sum, key) => sum + RECENT.keyBytes + key.length, RECENT.keyBytes);
    this.count += 1;
    this.#sorted = null;
    // A query may ask its node for the active version, so an activation outdates all.
    if (keys.includes(VERSION_KEY)) {
      this.#groups.length = 0;
      this.#sizeBytes = 0;
      return;
    }
    this.#groups.push({ keys, sizeBytes });
    this.#sizeBytes += sizeBytes;
    if (this.#sizeBytes > RECENT.bytesMax) {
      let droppedCount = 0;
      for (; this.#sizeBytes > RECENT.bytesMax / 2; droppedCount += 1) {
        this.#sizeBytes -= this.#groups[droppedCount]?.sizeBytes ?? 0;
      }
      this.#groups.splice(0, droppedCount);
    }
  }

  /** Returns the sorted keys that have changed after the first `since` groups, or `null` if some are forgotten. */
  since(since: number): readonly RowKey[] | null {
    const first = this.#groups.length - (this.count - since);
    if (first < 0) {
      return null;
    }
    if (this.#sorted?.since !== since) {
      this.#sorted = {
        since,
        keys: this.#groups
          .slice(first)
          .flatMap(({ keys }) => keys)
          .sort(),
      };
    }
    return this.#sorted.keys;
  }
}

/** Passes on the reads of a query, and notes them. */
export class ReadRecorder implements StateRows {
  readonly #rows: StateRows;
  readonly #spans: Span[] = [];
  #sizeBytes = 0;

  constructor(rows: StateRows) {
    this.#rows = rows;
  }

  get(key: RowKey, mayChange: boolean): Uint8Array | null {
    this.#note(spanOf(key));
    return this.#rows.get(key, mayChange);
  }

  count(range: RowRange): number {
    this.#note({ from: range.from, to: range.to });
    return this.#rows.count(range);
  }

  *rows(range: RowRange, mayChange: boolean): Generator<Row, void> {
    const span = { from: range.from, to: range.to };
    let last: RowKey | null = null;
    try {
      for (const row of Iterator.from(this.#rows.rows(range, mayChange))) {
        [last] = row;
        yield row;
      }
      last = null;
    } finally {
      if (last !== null) {
        Object.assign(span, range.isReverse ? { from: last } : { to: spanOf(last).to });
      }
      // A transaction ends all its scans when it is closed.
      this.#note(span);
    }
  }

  /** Call it after the query. @param isCurrent - Returns false once `changes` no longer belong to the state. */
  end(changes: RecentChanges, isCurrent: () => boolean): TrackedReads {
    const spans = merged(this.#spans);
    let checkedCount = changes.count;
    return {
      isOutdated() {
        const keys = isCurrent() ? changes.since(checkedCount) : null;
        if (keys === null || overlaps(spans, keys)) {
          return true;
        }
        checkedCount = changes.count;
        return false;
      },
    };
  }

  #note(span: Span): void {
    // A range may end before it begins, which would break the order of the ends.
    if (span.from >= span.to) {
      return;
    }
    const shared = this.#sizeBytes > READS.bytesMax ? this.#spans.at(-1) : undefined;
    if (shared === undefined) {
      this.#spans.push(span);
      this.#sizeBytes += READS.spanBytes + span.from.length + span.to.length;
      return;
    }
    if (span.from < shared.from) {
      shared.from = span.from;
    }
    if (span.to > shared.to) {
      shared.to = span.to;
    }
  }
}

function spanOf(key: RowKey): Span {
  return { from: key, to: `${key}\0` };
}

/** Returns spans with the same keys, which are sorted and do not overlap. */
function merged(spans: readonly Span[]): readonly Span[] {
  const all: Span[] = [];
  for (const span of spans.toSorted((a, b) => (a.from < b.from ? -1 : 1))) {
    const last = all.at(-1);
    if (last === undefined || last.to < span.from) {
      all.push(span);
    } else if (last.to < span.to) {
      last.to = span.to;
    }
  }
  return all;
}

/** Looks each item of the shorter list up in the longer one. */
function overlaps(spans: readonly Span[], keys: readonly RowKey[]): boolean {
  const has = (span: Span | undefined, key: RowKey | undefined): boolean =>
    span !== undefined && key !== undefined && span.from <= key && key < span.to;
  return spans.length < keys.length
    ? spans.some((span) => has(span, keys[firstNotBefore(0, keys.length, (at) => (keys[at] ?? '') < span.from)]))
    : keys.some((key) => has(spans[firstNotBefore(0, spans.length, (at) => (spans[at]?.to ?? '') <= key)], key));
}
