/** One abort signal and one timer for concurrent calls that have the same limits. */

import { whenAborted } from '../base/abort.ts';
import type { Deadline } from '../base/deadline.ts';
import type { TimerHandle, Timers } from '../base/ports/clock.ts';

/**
 * Like `withTimeout`, but shared by several calls. Sharing helps in two ways: creating a signal and a timer costs more
 * than a small query, and `HttpNetwork` sends requests with the same signal in one frame.
 *
 * Calls share a timeout only if they would be aborted together anyway. Their callers must have passed the same signal,
 * or no signal, and their deadlines must fall in the same millisecond.
 */
export class SharedTimeout {
  /** Aborts with the caller's signal or at the deadline. */
  readonly signal: AbortSignal;
  readonly #deadline: Deadline;
  readonly #timer: TimerHandle;
  readonly #stopListening: (() => void) | undefined;
  #callCount = 1;

  /** Starts the timeout for its first call, which must `leave` when it ends. */
  constructor(timers: Timers, deadline: Deadline) {
    const { signal, timeoutMs } = deadline.rest;
    const controller = new AbortController();
    const onAbort = (): void => controller.abort(signal?.reason);
    this.signal = controller.signal;
    this.#deadline = deadline;
    this.#timer = timers.setTimer(timeoutMs, () => controller.abort(new Error(`no response within ${timeoutMs} ms`)));
    this.#stopListening = signal === undefined ? undefined : whenAborted(signal, onAbort);
    if (signal?.aborted === true) {
      onAbort();
    }
  }

  /** Adds a call, which must `leave` when it ends. Returns false if the call needs another timeout. */
  tryJoin({ signal, deadlineMs }: Deadline): boolean {
    const first = this.#deadline;
    const hasSameLimits = signal === first.signal && Math.floor(deadlineMs) === Math.floor(first.deadlineMs);
    if (!hasSameLimits || this.#callCount === 0 || this.signal.aborted) {
      return false;
    }
    this.#callCount += 1;
    return true;
  }

  leave(): void {
    this.#callCount -= 1;
    if (this.#callCount === 0) {
      this.#timer.cancel();
      this.#stopListening?.();
    }
  }
}
