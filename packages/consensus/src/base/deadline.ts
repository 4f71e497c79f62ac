/** The time limit and the abort signal of a call. */

import { whenAborted } from './abort.ts';
import { describeValue, IndeterminateError } from './errors.ts';
import type { Clock, Timers } from './ports/clock.ts';
import { checkOptions, type OptionRules, SIGNAL } from './validation.ts';

/** The options of every call that waits. */
export interface CallOptions {
  /**
   * Aborts the wait. The call rejects with the signal's reason, or with `INDETERMINATE` if it may already have appended
   * an entry.
   */
  readonly signal?: AbortSignal | undefined;
  /** The time limit, in ms from the start of the call. Default: `proposeTimeoutMs` of the configuration. */
  readonly timeoutMs?: number | undefined;
}

/** The limits of a single step of a call. Pass a new `Deadline` for the first step, and its `rest` for later steps. */
export interface TimeLimit {
  readonly signal?: AbortSignal | undefined;
  readonly timeoutMs: number;
  /** The monotonic time at which `timeoutMs` expires, if the caller has already read the clock. */
  readonly deadlineMs?: number | undefined;
}

export const NO_OPTIONS: CallOptions = Object.freeze({});

/** The rules with which `checkOptions` checks `CallOptions`. */
export const CALL_OPTIONS: OptionRules<CallOptions> = Object.freeze({ signal: SIGNAL, timeoutMs: true });

/**
 * Validates the options of a call and fills in the default timeout, without starting the clock.
 * @throws TypeError for an option that is not in `names`
 * @throws RangeError for a timeout that is not positive and finite
 */
export function timeLimit(
  options: CallOptions,
  defaultMs: number,
  names: OptionRules<CallOptions> = CALL_OPTIONS,
): TimeLimit {
  if (options !== NO_OPTIONS) {
    checkOptions('this call', options, names);
  }
  const { signal, timeoutMs } = options;
  const isValid = timeoutMs === undefined || (timeoutMs > 0 && Number.isFinite(timeoutMs));
  if (!isValid) {
    throw new RangeError(`timeoutMs must be a positive number of milliseconds, not ${describeValue(timeoutMs)}`);
  }
  return { signal, timeoutMs: timeoutMs ?? defaultMs };
}

/** The deadline of a call, shared by all its steps and retries. It holds no timer, so it needs no cleanup. */
export class Deadline implements TimeLimit {
  readonly signal: AbortSignal | undefined;
  readonly timeoutMs: number;
  readonly startedMs: number;
  readonly deadlineMs: number;
  readonly #clock: Clock;

  /**
   * @param defaultMs - The timeout if `options` has none. `Infinity` for a call that only its signal ends.
   * @param names - The valid options, for a call that has more than `signal` and `timeoutMs`.
   * @throws the errors of `timeLimit`
   * @throws the signal's reason if it is already aborted
   */
  constructor(clock: Clock, options: CallOptions, defaultMs: number, names: OptionRules<CallOptions> = CALL_OPTIONS) {
    const { signal, timeoutMs } = timeLimit(options, defaultMs, names);
    signal?.throwIfAborted();
    this.#clock = clock;
    this.signal = signal;
    this.timeoutMs = timeoutMs;
    this.startedMs = clock.nowMs();
    this.deadlineMs = this.startedMs + this.timeoutMs;
  }

  /** The time until the deadline; 0 once it has passed. */
  get remainingMs(): number {
    return Math.max(0, this.deadlineMs - this.#clock.nowMs());
  }

  /** The limits of the next step. The timeout is an integer, because error messages show it. */
  get rest(): TimeLimit {
    return { signal: this.signal, timeoutMs: Math.max(1, Math.ceil(this.remainingMs)) };
  }

  /**
   * Returns the error to throw when a step fails after an earlier step has changed something, which `outcome` describes.
   * An abort becomes `INDETERMINATE`, because the signal's reason would imply that nothing happened.
   */
  afterChange(error: unknown, outcome: string): unknown {
    const isAbortReason = this.signal?.aborted === true && error === this.signal.reason;
    if (!isAbortReason) {
      return error;
    }
    return new IndeterminateError(`the caller stopped waiting, but ${outcome}`, { cause: error });
  }
}

/**
 * Runs `work` with a signal that aborts when `limit.signal` aborts or `limit.timeoutMs` has passed. Use it for ports
 * that accept a signal but no timeout. `work` can also abort that signal itself.
 */
export async function withTimeout<T>(
  timers: Timers,
  { signal, timeoutMs }: TimeLimit,
  work: (signal: AbortSignal, abort: (reason: Error) => void) => Promise<T>,
): Promise<T> {
  const controller = new AbortController();
  const onAbort = (): void => controller.abort(signal?.reason);
  const timer = timers.setTimer(timeoutMs, () => controller.abort(new Error(`no response within ${timeoutMs} ms`)));
  const stopListening = signal === undefined ? undefined : whenAborted(signal, onAbort);
  if (signal?.aborted === true) {
    onAbort();
  }
  try {
    return await work(controller.signal, (reason) => controller.abort(reason));
  } finally {
    timer.cancel();
    stopListening?.();
  }
}
