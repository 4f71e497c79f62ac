/** One signal for "the caller gave up" and "the time is over", for ports that take nothing else. */

import type { PendingOptions } from '../engine/calls.ts';
import type { Timers } from '../ports/clock.ts';
import { whenAborted } from './when-aborted.ts';

export interface DeadlineSignal {
  readonly signal: AbortSignal;
  /** Ends the work before that. */
  readonly abort: (reason: Error) => void;
  /** Lets go of timer and caller. Must be called. */
  readonly release: () => void;
}

export function deadlineSignal(timers: Timers, { signal, timeoutMs }: PendingOptions): DeadlineSignal {
  const controller = new AbortController();
  const onAbort = (): void => controller.abort(signal?.reason);
  const timer = timers.setTimer(timeoutMs, () => controller.abort(new Error(`no answer within ${timeoutMs} ms`)));
  if (signal?.aborted === true) {
    onAbort();
  }
  const stopListening = signal === undefined ? null : whenAborted(signal, onAbort);
  return {
    signal: controller.signal,
    abort: (reason) => controller.abort(reason),
    release: () => {
      timer.cancel();
      stopListening?.();
    },
  };
}
