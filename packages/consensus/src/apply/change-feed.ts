/**
 * The change feed: reads applied requests back from the log, in order and without duplicates, for any state machine.
 */

import type { TimeLimit } from '../base/deadline.ts';
import { CompactedError } from '../base/errors.ts';
import { COUNT, checkOptions, type OptionRules, SIGNAL } from '../base/validation.ts';
import { requestsOf } from '../codec/batch.ts';
import { requestIn } from '../codec/session-bytes.ts';
import { type Entry, entryBytes, lastIndexOf, normalEntry } from '../core/entry.ts';
import { type LogId, type LogIndex, logId as logIdOf } from '../core/ids.ts';
import type { LogCache } from '../engine/log-cache.ts';
import type { Reads } from '../engine/reads.ts';
import type { Runtime } from '../engine/runtime.ts';
import type { LogStore } from '../ports/log-store.ts';
import type { SkippedEntries } from './session-table.ts';

/** A request that was applied, with its log ID, which is the same on every node. */
export interface AppliedRequest<Request> {
  readonly logId: LogId;
  /** The leader's wall clock time in milliseconds since 1970. Never decreases along the log. */
  readonly timeMs: number;
  readonly request: Request;
}

/** Options for `changes`. */
export interface ChangesOptions {
  /** The first log index to read. To resume, pass the last index seen plus 1. Default: the next entry to be applied. */
  readonly from?: LogIndex | undefined;
  /** Ends the iteration without an error. */
  readonly signal?: AbortSignal | undefined;
}

const CHANGES_OPTIONS: OptionRules<ChangesOptions> = { from: COUNT, signal: SIGNAL };

export interface RequestsSource<Request> {
  /** Resolves with the next batch once the entry at `fromIndex` has been applied. */
  readonly read: (
    fromIndex: LogIndex,
  ) => Promise<{ readonly requests: readonly Entry[]; readonly nextIndex: LogIndex }>;
  readonly decode: (payload: Uint8Array) => Request;
  /** Returns the default for `from`. */
  readonly now: () => LogIndex | Promise<LogIndex>;
}

/**
 * Creates the iterator of a change feed. The start position is fixed by this call, not by the first `next`.
 * @throws TypeError for invalid options
 */
export function appliedRequests<Request>(
  options: ChangesOptions,
  source: RequestsSource<Request>,
): AsyncIterableIterator<AppliedRequest<Request>> {
  checkOptions('changes', options, CHANGES_OPTIONS);
  const from = options.from ?? source.now();
  // The first `next` reports the failure. Until then it must not be an unhandled rejection.
  Promise.resolve(from).catch(() => undefined);
  return follow(from, source, options.signal);
}

async function* follow<Request>(
  from: LogIndex | Promise<LogIndex>,
  { read, decode }: RequestsSource<Request>,
  signal: AbortSignal | undefined,
): AsyncGenerator<AppliedRequest<Request>, void, undefined> {
  try {
    for (let index = Math.max(1, await from); ; ) {
      const { requests, nextIndex } = await read(index);
      for (const { logId, timeMs, payload } of requests) {
        signal?.throwIfAborted();
        // The log ID is copied because the node still uses the original.
        yield { logId: { ...logId }, timeMs, request: decode(payload) };
      }
      index = nextIndex;
    }
  } catch (error) {
    if (signal?.aborted !== true) {
      throw error;
    }
  }
}

/** The maximum number of indexes in one read, and its approximate maximum size. */
const ENTRIES_MAX = 256;
const BYTES_MAX = 1024 * 1024;

export interface AppliedRequestsDeps {
  readonly cache: Pick<LogCache, 'borrow'>;
  readonly logStore: Pick<LogStore, 'read'>;
  readonly reads: Pick<Reads, 'whenApplied'>;
  readonly skipped: Pick<SkippedEntries, 'has' | 'forgottenUpTo'>;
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
export class AppliedRequests {
  readonly #deps: AppliedRequestsDeps;

  constructor(deps: AppliedRequestsDeps) {
    this.#deps = deps;
  }

  /**
   * Waits until this node has applied the entry at `fromIndex`, and resolves with a batch that starts there.
   * @throws CompactedError if that entry is no longer available
   */
  async read(fromIndex: LogIndex, options: TimeLimit): Promise<AppliedBatch> {
    const { cache, logStore, reads, skipped, appliedIndex } = this.#deps;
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
        const request = wrapped === undefined || skipped.has(nextIndex) ? null : requestIn(wrapped);
        if (request !== null) {
          // The request is copied, because the entry's buffer may be reused before the feed's reader gets to it.
          const copy = normalEntry(logIdOf(logId.term, nextIndex), timeMs, new Uint8Array(request));
          requests.push(copy);
          bytes += entryBytes(copy);
        }
      }
    }
    return { requests, nextIndex };
  }

  #requireRetained(fromIndex: LogIndex): void {
    const { purgedIndex, skipped } = this.#deps;
    const lostIndex = Math.max(purgedIndex(), skipped.forgottenUpTo);
    if (fromIndex <= lostIndex) {
      throw new CompactedError(fromIndex, lostIndex + 1);
    }
  }
}

export function logOf(runtime: Runtime): AppliedRequests {
  const { group, cache, logStore, stateMachine } = runtime.context;
  return new AppliedRequests({
    cache,
    logStore,
    reads: group.reads,
    skipped: stateMachine.skipped,
    appliedIndex: () => runtime.appliedLogId.index,
    purgedIndex: () => runtime.status.purged.index,
  });
}
