/** What was applied, as an application reads it: the requests themselves, one after the other. */

import { checkOptionNames, type OptionNames } from '../base/option-names.ts';
import type { Entry } from '../core/entry.ts';
import type { LogId, LogIndex } from '../core/ids.ts';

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
