/** A model of a log store's contents, built from the writes to it. */

import type { LogStoreState } from '../../../packages/consensus/src/base/ports/log-store.ts';
import { type Entry, lastIndexOf, lastLogIdOf } from '../../../packages/consensus/src/core/entry.ts';
import { type HardState, INITIAL_HARD_STATE } from '../../../packages/consensus/src/core/hard-state.ts';
import { isSameLogId, type LogId, type LogIndex, NO_LOG_ID } from '../../../packages/consensus/src/core/ids.ts';

export type LogWrite =
  | { readonly type: 'append'; readonly entries: readonly Entry[] }
  | { readonly type: 'truncate'; readonly fromIndex: LogIndex }
  | { readonly type: 'purge'; readonly upTo: LogId }
  | { readonly type: 'hard-state'; readonly hardState: HardState };

export class LogImage {
  #hardState: HardState = INITIAL_HARD_STATE;
  #purged: LogId = NO_LOG_ID;
  /** For each index after `purged`, the entry that contains it. */
  readonly #entries: Entry[] = [];

  static of(parts: {
    readonly hardState: HardState;
    readonly purged: LogId;
    readonly entries: readonly Entry[];
  }): LogImage {
    const image = new LogImage();
    image.#hardState = parts.hardState;
    image.#purged = parts.purged;
    image.apply({ type: 'append', entries: parts.entries });
    return image;
  }

  get hardState(): HardState {
    return this.#hardState;
  }

  get purged(): LogId {
    return this.#purged;
  }

  /** The entries, starting with the one that contains `purged.index + 1`. */
  get entries(): readonly Entry[] {
    return [...new Set(this.#entries)];
  }

  get lastLogId(): LogId {
    const last = this.#entries.at(-1);
    return last === undefined ? this.#purged : lastLogIdOf(last);
  }

  /** Returns the entry that contains `index`. */
  at(index: LogIndex): Entry | undefined {
    return this.#entries[index - this.#purged.index - 1];
  }

  /** True if the log contains this entry or has purged its index. */
  covers({ term, index }: LogId): boolean {
    return index <= this.#purged.index || this.at(index)?.logId.term === term;
  }

  apply(write: LogWrite): void {
    switch (write.type) {
      case 'append':
        for (const entry of write.entries) {
          const count = Math.min(entry.count, lastIndexOf(entry) - this.#purged.index);
          this.#entries.push(...new Array<Entry>(Math.max(count, 0)).fill(entry));
        }
        break;
      case 'truncate':
        this.#entries.length = Math.min(this.#entries.length, Math.max(0, write.fromIndex - this.#purged.index - 1));
        break;
      case 'purge':
        if (write.upTo.index <= this.#purged.index) {
          break;
        }
        this.#entries.splice(0, write.upTo.index - this.#purged.index);
        this.#purged = write.upTo;
        break;
      case 'hard-state':
        this.#hardState = write.hardState;
        break;
    }
  }

  copy(): LogImage {
    const copy = LogImage.of({ hardState: this.#hardState, purged: this.#purged, entries: [] });
    copy.#entries.push(...this.#entries);
    return copy;
  }

  /** True if both have the same hard state and the same LogIds. */
  equals(other: LogImage): boolean {
    return (
      this.#hardState.term === other.#hardState.term &&
      this.#hardState.votedFor === other.#hardState.votedFor &&
      this.#hardState.promiseMs === other.#hardState.promiseMs &&
      isSameLogId(this.#purged, other.#purged) &&
      this.#entries.length === other.#entries.length &&
      this.#entries.every(({ logId }, position) => logId.term === other.#entries[position]?.logId.term)
    );
  }

  /** True if the hard state, the last purged LogId and the last LogId match. */
  endsAs({ hardState, lastPurged, lastLogId }: Pick<LogStoreState, 'hardState' | 'lastPurged' | 'lastLogId'>): boolean {
    return (
      this.#hardState.term === hardState.term &&
      this.#hardState.votedFor === hardState.votedFor &&
      this.#hardState.promiseMs === hardState.promiseMs &&
      isSameLogId(this.#purged, lastPurged) &&
      isSameLogId(this.lastLogId, lastLogId)
    );
  }

  describe(): string {
    const { term, votedFor, lostUpTo } = this.#hardState;
    const mark = lostUpTo === null ? '' : ` lost up to ${lostUpTo.term}:${lostUpTo.index}`;
    const last = this.lastLogId;
    return `term ${term} vote ${String(votedFor)} log ${this.#purged.term}:${this.#purged.index}-${last.term}:${last.index}${mark}`;
  }
}
