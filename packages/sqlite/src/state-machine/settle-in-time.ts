/** Waits for a transaction as long as its caller wants to. */
import { type CallOptions, TimeoutError } from 'zlayer-consensus';
import { whenAborted } from 'zlayer-consensus/internal';
import type { Started } from '../replica/started.ts';
import { after } from '../system/pause.ts';

/** Timers of Node.js take no more. */
const TIMEOUT_MAX_MS = 2 ** 31 - 1;

/** @throws TypeError, RangeError */
export function checkTime(name: string, milliseconds: number, maxMs: number = TIMEOUT_MAX_MS): void {
  // A text passes the comparisons, and is joined with what should be added to it.
  if (typeof milliseconds !== 'number') {
    throw new TypeError(
      `${name} must be a number of milliseconds, not of type ${typeof milliseconds}: use Number(...)`,
    );
  }
  if (milliseconds > 0 && milliseconds <= maxMs) {
    return;
  }
  throw new RangeError(`${name} must be positive and at most ${maxMs}, not ${milliseconds}`);
}

/** Gives up when the time is over or the signal is aborted. Without `timeoutMs` it may wait for ever. */
export async function settleInTime<T>(start: () => Started<T>, { signal, timeoutMs }: CallOptions): Promise<T> {
  signal?.throwIfAborted();
  if (timeoutMs !== undefined) {
    checkTime('timeoutMs', timeoutMs);
  }
  const { done, giveUp } = start();
  const stopListening = signal && whenAborted(signal, () => giveUp(signal.reason));
  const forget =
    timeoutMs === undefined ? null : after(timeoutMs, () => giveUp(new TimeoutError('the transaction', timeoutMs)));
  try {
    return await done;
  } finally {
    forget?.();
    stopListening?.();
  }
}
