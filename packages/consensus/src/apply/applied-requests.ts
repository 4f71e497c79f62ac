/** What this node has applied, read back out of the log: in order, each request once, whatever the state machine is. */

import { CompactedError } from '../base/errors.ts';
import { type Entry, entryBytes, normalEntry } from '../core/entry.ts';
import type { LogIndex } from '../core/ids.ts';
import type { PendingOptions } from '../engine/calls.ts';
import type { LogCache } from '../engine/log-cache.ts';
import type { Reads } from '../engine/reads.ts';
import type { LogStore } from '../ports/log-store.ts';
import { isWrapped, unwrap } from './session-bytes.ts';
import type { SkippedEntries } from './skipped-entries.ts';

/** Most entries, and about as many bytes, that are read at once. */
const ENTRIES_MAX = 256;
const BYTES_MAX = 1024 * 1024;

export interface AppliedRequestsParts {
  readonly cache: Pick<LogCache, 'slice'>;
  readonly logStore: Pick<LogStore, 'read'>;
  readonly reads: Pick<Reads, 'whenApplied'>;
  readonly skipped: Pick<SkippedEntries, 'has' | 'forgottenUpTo'>;
  readonly appliedIndex: () => LogIndex;
  readonly purgedIndex: () => LogIndex;
}

/** A piece of the log, as far as it was read. */
export interface AppliedPiece {
  /** With nothing but the request as payload. There may be none: the log has other entries, too. */
  readonly requests: readonly Entry[];
  /** Where to go on. */
  readonly nextIndex: LogIndex;
}

export class AppliedRequests {
  readonly #parts: AppliedRequestsParts;

  constructor(parts: AppliedRequestsParts) {
    this.#parts = parts;
  }

  /**
   * Resolves when this node has applied the entry at `fromIndex`, with what there is from there on.
   * @throws CompactedError when the log does not reach back so far
   */
  async read(fromIndex: LogIndex, options: PendingOptions): Promise<AppliedPiece> {
    const { cache, logStore, reads, appliedIndex } = this.#parts;
    this.#requireKept(fromIndex);
    await reads.whenApplied(fromIndex, options);
    this.#requireKept(fromIndex);
    const toIndex = Math.min(appliedIndex() + 1, fromIndex + ENTRIES_MAX);
    const entries = cache.slice(fromIndex, toIndex) ?? (await logStore.read(fromIndex, toIndex, BYTES_MAX));
    // They may have gone while they were read.
    this.#requireKept(fromIndex);
    const requests: Entry[] = [];
    let nextIndex = fromIndex;
    for (let bytes = 0; nextIndex < fromIndex + entries.length && bytes < BYTES_MAX; nextIndex += 1) {
      // A cast: it is less than the length.
      const entry = entries[nextIndex - fromIndex] as Entry;
      const request = this.#requestIn(entry);
      if (request !== null) {
        requests.push(request);
        bytes += entryBytes(request);
      }
    }
    return { requests, nextIndex };
  }

  #requireKept(fromIndex: LogIndex): void {
    const { purgedIndex, skipped } = this.#parts;
    const lostIndex = Math.max(purgedIndex(), skipped.forgottenUpTo);
    if (fromIndex <= lostIndex) {
      throw new CompactedError(fromIndex, lostIndex + 1);
    }
  }

  #requestIn(entry: Entry): Entry | null {
    const { kind, payload, logId, timeMs } = entry;
    if (kind !== 'normal' || !isWrapped(payload)) {
      return kind === 'normal' ? entry : null;
    }
    const wrapped = unwrap(payload);
    const isApplied = 'request' in wrapped && !this.#parts.skipped.has(logId.index);
    return isApplied ? normalEntry(logId, timeMs, wrapped.request) : null;
  }
}
