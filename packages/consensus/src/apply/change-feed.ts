/** What was applied, as an application reads it: the requests themselves, one after the other. */

import { CompactedError } from '../base/errors.ts';
import { checkOptionNames, type OptionNames } from '../base/option-names.ts';
import { type Entry, entryBytes, normalEntry } from '../core/entry.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import type { PendingOptions } from '../engine/calls.ts';
import type { LogCache } from '../engine/log-cache.ts';
import type { Reads } from '../engine/reads.ts';
import type { Runtime } from '../engine/runtime.ts';
import type { LogStore } from '../ports/log-store.ts';
import { isWrapped, unwrap } from './session-bytes.ts';
import type { SkippedEntries } from './skipped-entries.ts';

/** One that was applied, and where it stands in the log of every node. */
export interface AppliedRequest<Request> {
  readonly logId: LogId;
  /** By the clock of the leader, ms since 1970; never goes back. */
  readonly timeMs: number;
  readonly request: Request;
}

export interface ChangesOptions {
  /** The position to begin with: behind the last one that was seen, to go on there. Default: what is applied from now on. */
  readonly from?: LogIndex | undefined;
  /** Ends it, and the loop over it. */
  readonly signal?: AbortSignal | undefined;
}

const CHANGES_OPTIONS: OptionNames<ChangesOptions> = { from: 'count?', signal: 'signal?' };

export interface RequestsSource<Request> {
  /** Resolves with what follows, when there is something. */
  readonly read: (
    fromIndex: LogIndex,
  ) => Promise<{ readonly requests: readonly Entry[]; readonly nextIndex: LogIndex }>;
  readonly decode: (payload: Uint8Array) => Request;
  /** Where it begins if nothing was said. */
  readonly now: () => LogIndex | Promise<LogIndex>;
}

/** Begins with the call, not with the first value. @throws TypeError for options that are wrong */
export function appliedRequests<Request>(
  options: ChangesOptions,
  source: RequestsSource<Request>,
): AsyncIterableIterator<AppliedRequest<Request>> {
  checkOptionNames('changes', options, CHANGES_OPTIONS);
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
        // A copy: the node goes on with its own.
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

/** What this node has applied, read back out of the log: in order, each request once, whatever the state machine is. */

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
export interface AppliedBatch {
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
  async read(fromIndex: LogIndex, options: PendingOptions): Promise<AppliedBatch> {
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

/** Where a node reads the requests that were applied. */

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
