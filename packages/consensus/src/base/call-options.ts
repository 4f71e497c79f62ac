/** How long a call may take, and who may end it early. */

import type { PendingOptions } from '../engine/calls.ts';
import type { Clock } from '../ports/clock.ts';
import { describeValue, IndeterminateError } from './errors.ts';
import { checkOptionNames, type OptionNames } from './option-names.ts';

/** Options of every call that waits for something. */
export interface CallOptions {
  /** Ends the wait; the call rejects with the signal's reason, or with `INDETERMINATE` once something was appended. */
  readonly signal?: AbortSignal | undefined;
  /** Milliseconds from now. Default: `proposeTimeoutMs` of the configuration. */
  readonly timeoutMs?: number | undefined;
}

export const NO_OPTIONS: CallOptions = Object.freeze({});

export const CALL_OPTIONS: OptionNames<CallOptions> = Object.freeze({ signal: 'signal?', timeoutMs: true });

/**
 * Fills in the default. Every call that waits comes through here: `names` lists the options of those that have more.
 * @throws RangeError for a time that is not positive and finite, TypeError for an option that does not exist
 * @internal
 */
export function pendingOptions(
  options: CallOptions,
  defaultMs: number,
  names: OptionNames<CallOptions> = CALL_OPTIONS,
): PendingOptions {
  if (options !== NO_OPTIONS) {
    checkOptionNames('this call', options, names);
  }
  const { signal, timeoutMs } = options;
  if (timeoutMs === undefined) {
    return { signal, timeoutMs: defaultMs };
  }
  if (!(timeoutMs > 0 && Number.isFinite(timeoutMs))) {
    throw new RangeError(`timeoutMs must be a positive number of milliseconds, not ${describeValue(timeoutMs)}`);
  }
  return { signal, timeoutMs };
}

/** One deadline for a call that takes several steps. */
export class Deadline {
  readonly signal: AbortSignal | undefined;
  readonly timeoutMs: number;
  readonly startedMs: number;
  readonly deadlineMs: number;
  readonly #clock: Clock;

  /** @throws the signal's reason when it is aborted already; RangeError and TypeError as `pendingOptions` */
  constructor(clock: Clock, options: CallOptions, defaultMs: number, names: OptionNames<CallOptions> = CALL_OPTIONS) {
    const { signal, timeoutMs } = pendingOptions(options, defaultMs, names);
    signal?.throwIfAborted();
    this.#clock = clock;
    this.signal = signal;
    this.timeoutMs = timeoutMs;
    this.startedMs = clock.nowMs();
    this.deadlineMs = this.startedMs + timeoutMs;
  }

  /** Milliseconds that are left; 0 when the time is over. */
  get remainingMs(): number {
    return Math.max(0, this.deadlineMs - this.#clock.nowMs());
  }

  /**
   * What a call fails with that has changed something already, for `error` in a later step. The signal's reason would say
   * that nothing happened. `outcome` is what did.
   */
  afterChange(error: unknown, outcome: string): unknown {
    if (this.signal?.aborted !== true || error !== this.signal.reason) {
      return error;
    }
    return new IndeterminateError(`the caller stopped waiting, but ${outcome}`, { cause: error });
  }

  /** Options for the next step; in whole milliseconds, since messages name them. */
  get rest(): PendingOptions {
    return { signal: this.signal, timeoutMs: Math.max(1, Math.ceil(this.remainingMs)) };
  }
}
