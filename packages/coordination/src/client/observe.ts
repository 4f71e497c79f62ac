/** Helpers for loops that read the state again after each change and do not need to see every event. */
import { ConsensusError } from 'zlayer-consensus';
import { type OptionRules, SIGNAL } from 'zlayer-consensus/toolkit';
import type { RangeRequest, RangeResponse } from '../core/requests.ts';
import { RevisionCompactedError } from '../errors.ts';
import type { WatchOptions } from '../watch/change-feed.ts';
import type { WatchRequest } from '../watch/watcher.ts';
import type { KeysAccess } from './access.ts';

/** Reads the current keys. Returns `null` if the signal aborts. */
export async function readCurrent(
  access: Pick<KeysAccess, 'readMonotonic'>,
  request: RangeRequest,
  { signal }: WatchOptions,
): Promise<RangeResponse | null> {
  try {
    signal?.throwIfAborted();
    return await access.readMonotonic(request, signal);
  } catch (error) {
    if (signal?.aborted === true) {
      return null;
    }
    throw error;
  }
}

/** Resolves at the next change of the watched keys, when the signal aborts, or if the history has been compacted. */
export async function nextChange(
  state: Pick<KeysAccess, 'watch'>,
  request: WatchRequest,
  options: WatchOptions,
): Promise<void> {
  try {
    const changes = state.watch(request, options);
    await changes.next();
    await changes.return?.();
  } catch (error) {
    // After a compaction the caller simply reads the state again.
    if (!(error instanceof RevisionCompactedError)) {
      throw error;
    }
  }
}

export const WATCH_OPTIONS: OptionRules<WatchOptions> = { signal: SIGNAL };

/**
 * Starts a watch that throws the signal's reason when `given` aborts, and ends normally when its node or client stops.
 * The signal passed to `start` aborts when `given` aborts, and also when the caller calls `return()`. Without that
 * abort, `return()` would wait for a pending `next()`, which for a watch may never settle.
 * @throws the reason why the node or client has stopped
 */
export function startWatch<T>(
  access: Pick<KeysAccess, 'signal'>,
  given: AbortSignal | undefined,
  start: (signal: AbortSignal) => AsyncIterable<T>,
): AsyncGenerator<T, void, undefined> {
  access.signal.throwIfAborted();
  const left = new AbortController();
  const signal = given === undefined ? left.signal : AbortSignal.any([given, left.signal]);
  const values = untilStopped(start(signal), given);
  const leave = values.return.bind(values);
  values.return = (value) => {
    left.abort();
    return leave(value);
  };
  return values;
}

async function* untilStopped<T>(values: AsyncIterable<T>, signal?: AbortSignal): AsyncGenerator<T, void, undefined> {
  try {
    yield* values;
  } catch (error) {
    if (!ConsensusError.is(error) || error.code !== 'STOPPED') {
      throw error;
    }
  }
  signal?.throwIfAborted();
}
