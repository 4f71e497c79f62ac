/** What is in a log on the disk, as far as it is kept in memory: everything but the entries. */
import { type HardState, INITIAL_HARD_STATE } from '../../core/hard-state.ts';
import { type LogId, type LogIndex, logId, NO_LOG_ID } from '../../core/ids.ts';
import type { StoreIdentity } from '../../ports/log-store.ts';

/** Any change to a log other than an append. */
export type LogChange =
  | { readonly type: 'identity'; readonly identity: StoreIdentity }
  | { readonly type: 'hard-state'; readonly hardState: HardState }
  | { readonly type: 'committed'; readonly committed: LogId }
  /** All up to and including this one is gone. */
  | { readonly type: 'purge'; readonly upTo: LogId }
  /** This one and all after it are gone. */
  | { readonly type: 'truncate'; readonly fromIndex: LogIndex }
  /** At the beginning of a segment: which entries there are before it, and where. */
  | { readonly type: 'contents'; readonly bounds: LogBounds; readonly positions: readonly EntryPosition[] }
  /** The store was closed: all before it is whole. */
  | { readonly type: 'closed' };

/** Writing and recovery build it by the same steps. */
export class LogImage {
  identity: StoreIdentity | null = null;
  hardState: HardState = INITIAL_HARD_STATE;
  committed: LogId = NO_LOG_ID;
  bounds: LogBounds = new LogBounds();
  positions: LogPositions = new LogPositions();
  /** Was the store closed after the last write? */
  isClosed = false;
  /** Counts removals of entries. A read that sees it change may have read other data. */
  removalCount = 0;

  /** `false` when the entry can't be the next one. */
  tryAdd(logId: LogId, segment: number, offset: number): boolean {
    this.isClosed = false;
    if (!this.bounds.tryAdd(logId)) {
      return false;
    }
    this.positions.add(logId.index, segment, offset);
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

  /** The image as changes. Each segment begins with them, so that older ones can be dropped. */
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
    this.positions.truncate(last.index === lastPurged.index ? 0 : last.index + 1);
    this.positions.purge(lastPurged.index + 1);
    this.removalCount += 1;
  }
}

/** It grows with the number of terms, not with that of entries. */
export class LogBounds {
  #lastPurged: LogId;
  #last: LogId;
  /** The first entry of each remaining term, ascending. The very first may be purged. */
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

  /** Adds an entry; `false` when it can't be the next one. */
  tryAdd(next: LogId): boolean {
    const { term, index } = this.#last;
    if (next.index !== index + 1 || next.term < term) {
      return false;
    }
    if (next.term !== this.#terms.at(-1)?.term) {
      this.#terms.push(next);
    }
    this.#last = next;
    return true;
  }

  /** Takes away `fromIndex` and all after it, as far as they are there. */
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

  /** Takes away all up to `upTo`, which may lie beyond the end; never goes back. */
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
    while ((this.#terms[1]?.index ?? Number.POSITIVE_INFINITY) <= this.#lastPurged.index + 1) {
      this.#terms.shift();
    }
  }
}

/** Where the record of an entry begins. */
export interface EntryPosition {
  readonly index: LogIndex;
  /** The number of the segment. */
  readonly segment: number;
  /** In the file of the segment, bytes. */
  readonly offset: number;
}

/** Bytes from one position to the next: 10^7 entries of 300 bytes have 23,000 positions. */
const SPACING_BYTES = 128 * 1024;

/**
 * The entries from one position up to the index of the next one follow each other in one segment. What comes after them
 * there, up to the next position, was truncated.
 */
export class LogPositions {
  readonly #positions: EntryPosition[];
  /** Does the next entry need a position, because it does not follow the last one in the file? */
  #needsPosition = true;

  constructor(positions: readonly EntryPosition[] = []) {
    this.#positions = [...positions];
  }

  get all(): readonly EntryPosition[] {
    return this.#positions;
  }

  /** Adds an entry. */
  add(index: LogIndex, segment: number, offset: number): void {
    const last = this.#positions.at(-1);
    if (this.#needsPosition || last?.segment !== segment || offset - last.offset >= SPACING_BYTES) {
      this.#positions.push({ index, segment, offset });
      this.#needsPosition = false;
    }
  }

  truncate(fromIndex: LogIndex): void {
    this.#positions.length = this.#firstAfter(fromIndex - 1);
    this.#needsPosition = true;
  }

  /** Forgets what only leads to entries before `firstIndex`. */
  purge(firstIndex: LogIndex): void {
    this.#positions.splice(0, this.slotOf(firstIndex));
  }

  /** The slot in `all` of the position from which an entry is found. */
  slotOf(index: LogIndex): number {
    return Math.max(this.#firstAfter(index) - 1, 0);
  }

  #firstAfter(index: LogIndex): number {
    let [low, high] = [0, this.#positions.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if ((this.#positions[middle]?.index ?? 0) <= index) {
        low = middle + 1;
      } else {
        high = middle;
      }
    }
    return low;
  }
}
