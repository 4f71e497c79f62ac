/** Reads applied requests back from the log, in order, for the continuous backup of `zlayer-sqlite`. */

import type { TimeLimit } from '../base/deadline.ts';
import { CompactedError } from '../base/errors.ts';
import type { LogStore } from '../base/ports/log-store.ts';
import { requestsOf } from '../codec/batch.ts';
import { requestIn } from '../codec/session-bytes.ts';
import { type Entry, entryBytes, lastIndexOf, normalEntry } from '../core/entry.ts';
import { type LogIndex, logId as logIdOf } from '../core/ids.ts';
import type { Reads } from '../engine/calls/reads.ts';
import type { LogCache } from '../engine/replication/log-cache.ts';
import type { Runtime } from './runtime/runtime.ts';

/** The maximum number of indexes in one read, and its approximate maximum size. */
const ENTRIES_MAX = 256;
const BYTES_MAX = 1024 * 1024;

export interface LogReaderDeps {
  readonly cache: Pick<LogCache, 'borrow'>;
  readonly logStore: Pick<LogStore, 'read'>;
  readonly reads: Pick<Reads, 'whenApplied'>;
  readonly appliedIndex: () => LogIndex;
  readonly purgedIndex: () => LogIndex;
}

export interface AppliedBatch {
  /** An entry for each request, whose payload is the bare request. May be empty, because the log also contains other kinds of entries. */
  readonly requests: readonly Entry[];
  /** The index at which the next read starts. */
  readonly nextIndex: LogIndex;
}

/** Reads the applied requests from this node's log. */
export class LogReader {
  readonly #deps: LogReaderDeps;

  constructor(deps: LogReaderDeps) {
    this.#deps = deps;
  }

  /**
   * Waits until this node has applied the entry at `fromIndex`, and resolves with a batch that starts there.
   * @throws CompactedError if that entry is no longer available
   */
  async read(fromIndex: LogIndex, options: TimeLimit): Promise<AppliedBatch> {
    const { cache, logStore, reads, appliedIndex } = this.#deps;
    this.#requireRetained(fromIndex);
    await reads.whenApplied(fromIndex, options);
    this.#requireRetained(fromIndex);
    const toIndex = Math.min(appliedIndex() + 1, fromIndex + ENTRIES_MAX);
    const entries = cache.borrow(fromIndex, toIndex) ?? (await logStore.read(fromIndex, toIndex, BYTES_MAX));
    // The entries may have been purged during the read.
    this.#requireRetained(fromIndex);
    const requests: Entry[] = [];
    let nextIndex = fromIndex;
    let bytes = 0;
    for (const entry of entries) {
      const { kind, logId, timeMs, payload, count } = entry;
      const payloads = kind === 'normal' ? requestsOf(payload, count) : [];
      for (; nextIndex <= lastIndexOf(entry) && nextIndex < toIndex && bytes < BYTES_MAX; nextIndex += 1) {
        const wrapped = payloads[nextIndex - logId.index];
        const request = wrapped === undefined ? null : requestIn(wrapped);
        if (request !== null) {
          // The request is copied, because the entry's buffer may be reused before the caller gets to it.
          const copy = normalEntry(logIdOf(logId.term, nextIndex), timeMs, new Uint8Array(request));
          requests.push(copy);
          bytes += entryBytes(copy);
        }
      }
    }
    return { requests, nextIndex };
  }

  #requireRetained(fromIndex: LogIndex): void {
    const purgedIndex = this.#deps.purgedIndex();
    if (fromIndex <= purgedIndex) {
      throw new CompactedError(fromIndex, purgedIndex + 1);
    }
  }
}

/** @throws TypeError if the node accepts sessions: its log may contain duplicates that were not applied */
export function logOf(runtime: Runtime): LogReader {
  const { group, cache, logStore, stateMachine } = runtime;
  if (stateMachine.supportsSessions) {
    throw new TypeError('the log of a node that accepts sessions cannot be read: it may contain duplicate requests');
  }
  return new LogReader({
    cache,
    logStore,
    reads: group.reads,
    appliedIndex: () => runtime.appliedLogId.index,
    purgedIndex: () => runtime.status.purged.index,
  });
}
