/**
 * The term of every log entry, stored as the boundaries between terms. Terms never decrease along the log (§5.3), so a
 * few numbers describe millions of entries, and the core does not need the entries themselves.
 */
import { isCounter, type LogId, type LogIndex, logId, type Term } from '../ids.ts';

/** The bounds and term boundaries of a stored log. */
export interface LogIdsInit {
  /** The last purged entry; its index is 0 if nothing was purged. */
  readonly purged: LogId;
  /** The first LogId of every run of equal terms in `(purged, last]`, ascending. */
  readonly boundaries: readonly LogId[];
  /** The last entry; equals `purged` when the log is empty. */
  readonly last: LogId;
}

/**
 * ```text
 *   index    ... 3 | 4  5  6  7  8  9
 *   term     ... 1 | 1  1  2  2  2  5      purged = 1:3, last = 5:9
 *   boundaries       ^     ^        ^      1:4, 2:6, 5:9
 * ```
 */
export class LogIds {
  #purged: LogId;
  #lastIndex: LogIndex;
  /** The first index and the term of each run of equal terms, for binary search. */
  readonly #starts: LogIndex[] = [];
  readonly #terms: Term[] = [];

  /** @throws RangeError if the boundaries are inconsistent with `purged` and `last` */
  constructor(init: LogIdsInit) {
    checkInit(init);
    this.#purged = init.purged;
    this.#lastIndex = init.last.index;
    for (const { index, term } of init.boundaries) {
      this.#starts.push(index);
      this.#terms.push(term);
    }
  }

  /** The last purged entry. Its term is retained, because it is the `prevLogId` of the first entry (§7). */
  get purged(): LogId {
    return this.#purged;
  }

  /** The index of the first entry, or of the next entry if the log is empty. */
  get firstIndex(): LogIndex {
    return this.#purged.index + 1;
  }

  get lastIndex(): LogIndex {
    return this.#lastIndex;
  }

  /** The term of the last entry. */
  get lastTerm(): Term {
    return this.#terms.at(-1) ?? this.#purged.term;
  }

  /** Returns the LogId of the last entry, or `purged` if the log is empty. */
  lastLogId(): LogId {
    return logId(this.lastTerm, this.#lastIndex);
  }

  /** Returns the term at `index`; `null` before `purged` and after the last entry. */
  termAt(index: LogIndex): Term | null {
    if (index === this.#purged.index) {
      return this.#purged.term;
    }
    if (index < this.#purged.index || index > this.#lastIndex) {
      return null;
    }
    return this.#terms[countAtMost(this.#starts, index) - 1] ?? null;
  }

  logIdAt(index: LogIndex): LogId | null {
    const term = this.termAt(index);
    return term === null ? null : logId(term, index);
  }

  /** True if the log has an entry with this index and term, or if `id` is the last purged entry. */
  has(id: LogId): boolean {
    return this.termAt(id.index) === id.term;
  }

  /** Appends `count` entries of one term. Throws a `RangeError` if `term` is older than the last term. */
  append(term: Term, count: number): void {
    const lastTerm = this.#terms.at(-1) ?? this.#purged.term;
    if (!isCounter(term) || !isCounter(count) || term < lastTerm) {
      throw new RangeError(`cannot append ${count} entries of term ${term} after ${lastTerm}:${this.#lastIndex}`);
    }
    if (count === 0) {
      return;
    }
    if (this.#terms.length === 0 || term > lastTerm) {
      this.#starts.push(this.#lastIndex + 1);
      this.#terms.push(term);
    }
    this.#lastIndex += count;
  }

  /** Removes `index` and all later entries. Throws a `RangeError` if `index` is purged. */
  truncateFrom(index: LogIndex): void {
    if (index <= this.#purged.index) {
      throw new RangeError(`cannot truncate from ${index}: the log is purged up to ${this.#purged.index}`);
    }
    if (index > this.#lastIndex) {
      return;
    }
    const kept = countAtMost(this.#starts, index - 1);
    this.#starts.length = kept;
    this.#terms.length = kept;
    this.#lastIndex = index - 1;
  }

  /**
   * Removes the entries up to and including `id`, or all entries if `id` is beyond the end. Does nothing if `id` is
   * already purged.
   * @throws RangeError if the log has a different entry at that index, because the later entries would not follow `id`
   */
  purgeTo(id: LogId): void {
    if (id.index <= this.#purged.index) {
      return;
    }
    if (id.index <= this.#lastIndex && !this.has(id)) {
      throw new RangeError(`cannot purge to ${id.term}:${id.index}: the log has term ${this.termAt(id.index)} there`);
    }
    if (id.index >= this.#lastIndex) {
      this.resetTo(id);
      return;
    }
    // Drop the runs that are purged completely, and shorten the run of the first remaining entry.
    const first = countAtMost(this.#starts, id.index + 1) - 1;
    this.#starts.splice(0, first);
    this.#terms.splice(0, first);
    this.#starts[0] = id.index + 1;
    this.#purged = id;
  }

  /** Discards all entries. The log continues after `id`. */
  resetTo(id: LogId): void {
    this.#starts.length = 0;
    this.#terms.length = 0;
    this.#purged = id;
    this.#lastIndex = id.index;
  }

  /**
   * Returns the largest index up to `maxIndex` whose term is at most `term`, or the purged index if there is none. This
   * is the last position at which a conflicting log can match, so one probe can skip a whole term (§5.3).
   */
  lastIndexWithTermAtMost(term: Term, maxIndex: LogIndex): LogIndex {
    const runs = countAtMost(this.#terms, term);
    if (runs === 0) {
      return this.#purged.index;
    }
    const nextStart = this.#starts[runs];
    const runEnd = nextStart === undefined ? this.#lastIndex : nextStart - 1;
    return Math.max(this.#purged.index, Math.min(runEnd, maxIndex));
  }

  /** Returns the first LogId of each run of equal terms, as the constructor takes them. */
  boundaries(): LogId[] {
    return this.#starts.map((start, run) => logId(this.#terms[run] ?? 0, start));
  }
}

function checkInit({ purged, boundaries, last }: LogIdsInit): void {
  let previous = purged;
  for (const [run, boundary] of boundaries.entries()) {
    const follows = run === 0 ? boundary.index === purged.index + 1 : boundary.index > previous.index;
    const isNewer = run === 0 ? boundary.term >= purged.term : boundary.term > previous.term;
    if (!follows || !isNewer || boundary.index > last.index) {
      throw new RangeError(`term boundary ${boundary.term}:${boundary.index} is out of order or outside the log`);
    }
    previous = boundary;
  }
  const lacksBoundary = boundaries.length === 0 && last.index !== purged.index;
  if (previous.term !== last.term || lacksBoundary) {
    throw new RangeError(`the last entry ${last.term}:${last.index} does not match the term boundaries`);
  }
}

/** Returns the number of values that are at most `limit`, by binary search. */
function countAtMost(ascending: readonly number[], limit: number): number {
  let low = 0;
  let high = ascending.length;
  while (low < high) {
    // Try the end first: nearly all lookups are for the newest run.
    const isFirstStep = low === 0 && high === ascending.length;
    const middle = isFirstStep ? high - 1 : (low + high) >>> 1;
    if ((ascending[middle] ?? 0) <= limit) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return low;
}
