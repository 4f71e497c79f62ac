/** The in-memory metadata of a log on disk: everything except the entries themselves. */

import { firstNotBefore } from '../../../base/binary-search.ts';
import type { StoreIdentity } from '../../../base/ports/log-store.ts';
import { canFollow, type Entry } from '../../../core/entry.ts';
import { type HardState, INITIAL_HARD_STATE } from '../../../core/hard-state.ts';
import { type LogId, type LogIndex, logId, NO_LOG_ID } from '../../../core/ids.ts';

/** Any change to a log other than an append. */
export type LogChange =
  | { readonly type: 'identity'; readonly identity: StoreIdentity }
  | { readonly type: 'hard-state'; readonly hardState: HardState }
  | { readonly type: 'committed'; readonly committed: LogId }
  /** Removes the entries up to and including `upTo`. */
  | { readonly type: 'purge'; readonly upTo: LogId }
  /** Removes the entries from `fromIndex` on. */
  | { readonly type: 'truncate'; readonly fromIndex: LogIndex }
  /** Written at the start of each segment: the bounds and positions of the entries in earlier segments. */
  | { readonly type: 'contents'; readonly bounds: LogBounds; readonly positions: readonly EntryPosition[] }
  /** Records a clean close, which proves that all earlier writes completed. */
  | { readonly type: 'closed' };

/** The indexes and the term of an entry. */
export type EntryExtent = Pick<Entry, 'logId' | 'count'>;

/** Mirrors the durable log. The writer and recovery update it through the same methods, so they cannot disagree. */
export class LogImage {
  identity: StoreIdentity | null = null;
  hardState: HardState = INITIAL_HARD_STATE;
  committed: LogId = NO_LOG_ID;
  bounds: LogBounds = new LogBounds();
  positions: LogPositions = new LogPositions();
  /** True if the last write was the `closed` record. */
  isClosed = false;
  /** The number of purges and truncations. If it changes during a read, the read may have seen overwritten data. */
  removalCount = 0;

  /** Records an appended entry. Returns false if the entry does not follow the last one. */
  tryAdd(entry: EntryExtent, segment: number, offset: number): boolean {
    this.isClosed = false;
    const isAdded = this.bounds.tryAdd(entry);
    if (!isAdded) {
      return false;
    }
    this.positions.add(entry.logId.index, segment, offset);
    return true;
  }

  apply(change: LogChange): void {
    this.isClosed = change.type === 'closed';
    switch (change.type) {
      case 'identity':
        this.identity = change.identity;
        return;
      case 'hard-state':
        this.hardState = change.hardState;
        return;
      case 'committed':
        this.committed = change.committed;
        return;
      case 'purge':
        this.bounds.purge(change.upTo);
        this.#onRemoval();
        return;
      case 'truncate':
        this.bounds.truncate(change.fromIndex);
        this.#onRemoval();
        return;
      case 'contents':
        this.bounds = change.bounds;
        this.positions = new LogPositions(change.positions);
        return;
      case 'closed':
        return;
    }
  }

  /** The image as a list of changes. Each segment starts with them, so that older segments can be dropped. */
  summary(): readonly LogChange[] {
    const { identity, hardState, committed, bounds, positions } = this;
    return [
      ...(identity === null ? [] : [{ type: 'identity', identity } as const]),
      { type: 'hard-state', hardState },
      { type: 'committed', committed },
      { type: 'contents', bounds, positions: positions.all },
    ];
  }

  #onRemoval(): void {
    const { last, lastPurged } = this.bounds;
    const isEmpty = last.index === lastPurged.index;
    this.positions.truncate(isEmpty ? 0 : last.index + 1);
    this.positions.purge(lastPurged.index + 1);
    this.removalCount += 1;
  }
}

/** The purge position, the last LogId and the start of each term. Its size grows with terms, not with entries. */
export class LogBounds {
  #lastPurged: LogId;
  #last: LogId;
  /** The first entry of each remaining term, in ascending order. The first of these may already be purged. */
  #terms: LogId[];

  constructor(lastPurged: LogId = NO_LOG_ID, last: LogId = lastPurged, terms: readonly LogId[] = []) {
    this.#lastPurged = lastPurged;
    this.#last = last;
    this.#terms = [...terms];
  }

  get lastPurged(): LogId {
    return this.#lastPurged;
  }

  /** Equals `lastPurged` when the log is empty. */
  get last(): LogId {
    return this.#last;
  }

  get terms(): readonly LogId[] {
    return this.#terms;
  }

  copy(): LogBounds {
    return new LogBounds(this.#lastPurged, this.#last, this.#terms);
  }

  /** Appends an entry. Returns false if it does not continue the log. */
  tryAdd(entry: EntryExtent): boolean {
    const isEmpty = this.#last.index === this.#lastPurged.index;
    if (!canFollow(entry, this.#last, isEmpty)) {
      return false;
    }
    const next = entry.logId;
    if (next.term !== this.#terms.at(-1)?.term) {
      this.#terms.push(next);
    }
    this.#last = logId(next.term, next.index + entry.count - 1);
    return true;
  }

  /** Removes the entries from `fromIndex` on. Indexes that are not in the log are ignored. */
  truncate(fromIndex: LogIndex): void {
    if (fromIndex > this.#last.index) {
      return;
    }
    const lastIndex = Math.max(fromIndex - 1, this.#lastPurged.index);
    this.#terms = this.#terms.filter(({ index }) => index <= lastIndex);
    const { term } = this.#terms.at(-1) ?? this.#lastPurged;
    this.#last = lastIndex === this.#lastPurged.index ? this.#lastPurged : logId(term, lastIndex);
    this.#dropPurgedTerms();
  }

  /** Removes the entries up to `upTo`, which may be beyond the end of the log. The purge position never decreases. */
  purge(upTo: LogId): void {
    if (upTo.index <= this.#lastPurged.index) {
      return;
    }
    this.#lastPurged = upTo;
    if (upTo.index >= this.#last.index) {
      this.#last = upTo;
    }
    this.#dropPurgedTerms();
  }

  #dropPurgedTerms(): void {
    if (this.#last.index === this.#lastPurged.index) {
      this.#terms = [];
    }
    // The first term has no entries left if the second begins at or before the first index of the log.
    const firstIndex = this.#lastPurged.index + 1;
    while (this.#terms[1] !== undefined && this.#terms[1].index <= firstIndex) {
      this.#terms.shift();
    }
  }
}

/** The location of an entry record on disk. */
export interface EntryPosition {
  /** The first index of the entry. */
  readonly index: LogIndex;
  /** The segment number. */
  readonly segment: number;
  /** The byte offset within the segment file. */
  readonly offset: number;
}

/** The distance between indexed positions. For example, 10^7 entries of 300 bytes need 23,000 positions. */
const SPACING_BYTES = 128 * 1024;

/**
 * A sparse index from log index to file position. Only some entries have a position. Any other entry is found by
 * scanning forward from the preceding position, which is always in the same segment. A scan must stop at the log index
 * of the next position, because the records that follow in the file may belong to truncated entries.
 */
export class LogPositions {
  readonly #positions: EntryPosition[];
  /**
   * True if the next entry must be indexed because it does not directly follow the last remaining entry in the file, as
   * after a truncation.
   */
  #needsPosition = true;

  constructor(positions: readonly EntryPosition[] = []) {
    this.#positions = [...positions];
  }

  get all(): readonly EntryPosition[] {
    return this.#positions;
  }

  /**
   * Records an appended entry. The entry gets a position if it is the first in a segment, the first after a truncation,
   * or at least `SPACING_BYTES` after the last position.
   */
  add(index: LogIndex, segment: number, offset: number): void {
    const last = this.#positions.at(-1);
    const isNearLast = last?.segment === segment && offset - last.offset < SPACING_BYTES;
    if (this.#needsPosition || !isNearLast) {
      this.#positions.push({ index, segment, offset });
      this.#needsPosition = false;
    }
  }

  truncate(fromIndex: LogIndex): void {
    this.#positions.length = this.#firstAfter(fromIndex - 1);
    this.#needsPosition = true;
  }

  /** Drops the positions that cover only entries before `firstIndex`. */
  purge(firstIndex: LogIndex): void {
    this.#positions.splice(0, this.slotOf(firstIndex));
  }

  /** The slot in `all` of the position at which a scan for `index` starts. */
  slotOf(index: LogIndex): number {
    return Math.max(this.#firstAfter(index) - 1, 0);
  }

  #firstAfter(index: LogIndex): number {
    return firstNotBefore(0, this.#positions.length, (at) => (this.#positions[at]?.index ?? 0) <= index);
  }
}
