/** Committed entries on their way to the state machine: out of the cache, or else out of the log. */

import { CorruptionError } from '../base/errors.ts';
import type { Entry } from '../core/entry.ts';
import type { LogIndex } from '../core/ids.ts';
import type { LogCache } from '../engine/log-cache.ts';
import type { LogStore } from '../ports/log-store.ts';

/** Most entries held at once, if they are in the cache; else so many bytes are read. */
const BATCH_ENTRIES = 256;
const READ_BYTES = 1024 * 1024;

export class CommittedEntries {
  readonly #cache: Pick<LogCache, 'slice'>;
  readonly #logStore: Pick<LogStore, 'read'>;
  /** Committed, so that nothing changes them any more. */
  #batch: readonly Entry[] = [];
  #batchIndex: LogIndex = 0;

  constructor(cache: Pick<LogCache, 'slice'>, logStore: Pick<LogStore, 'read'>) {
    this.#cache = cache;
    this.#logStore = logStore;
  }

  /** Those from `fromIndex` on, before `toIndex`, one to `limit`; `null` when they must be loaded first. */
  take(fromIndex: LogIndex, toIndex: LogIndex, limit: number): readonly Entry[] | null {
    if (fromIndex < this.#batchIndex || fromIndex >= this.#batchIndex + this.#batch.length) {
      const cached = this.#cache.slice(fromIndex, Math.min(toIndex, fromIndex + BATCH_ENTRIES));
      if (cached === null) {
        return null;
      }
      this.#hold(fromIndex, cached);
    }
    const batch = this.#batch;
    const start = fromIndex - this.#batchIndex;
    const end = Math.min(start + limit, toIndex - this.#batchIndex, batch.length);
    if (end === batch.length) {
      this.#hold(toIndex, []);
    }
    return start === 0 && end === batch.length ? batch : batch.slice(start, end);
  }

  async load(fromIndex: LogIndex, toIndex: LogIndex): Promise<void> {
    const entries = await this.#logStore.read(fromIndex, toIndex, READ_BYTES);
    if (entries[0]?.logId.index !== fromIndex) {
      throw new CorruptionError(`the log has no entry ${fromIndex}, which is committed but not applied`);
    }
    this.#hold(fromIndex, entries);
  }

  #hold(fromIndex: LogIndex, entries: readonly Entry[]): void {
    this.#batch = entries;
    this.#batchIndex = fromIndex;
  }
}
