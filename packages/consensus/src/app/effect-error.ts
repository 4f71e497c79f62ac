/** The error with which an effect decides about its next attempt. */

import { BOOLEAN, checkOptions, type OptionRules, rule } from '../base/validation.ts';

/** The options of `EffectError`. With neither `retryAfterMs` nor `isFinal`, the usual backoff follows. */
export interface EffectErrorOptions {
  /** The pause before the next attempt, in ms, in place of the backoff. The effect's `maxRetryAfterMs` limits it. */
  readonly retryAfterMs?: number | undefined;
  /** If true, the effect becomes a dead letter at once, and `onDead` runs. Default `false`. */
  readonly isFinal?: boolean | undefined;
  readonly cause?: unknown;
}

const OPTIONS: OptionRules<EffectErrorOptions> = {
  retryAfterMs: rule('a number of milliseconds', (value) => typeof value === 'number'),
  isFinal: BOOLEAN,
  cause: true,
};

/**
 * Thrown by an effect's `run`, to say when to try again, or that no attempt can succeed.
 *
 * @example
 * ```ts
 * const { effect } = appBuilder(() => ({}));
 * const notify = effect({
 *   async run(url: string, { signal }) {
 *     const response = await fetch(url, { method: 'POST', signal });
 *     if (response.status === 410) throw new EffectError('the receiver is gone', { isFinal: true });
 *     return response;
 *   },
 * });
 * ```
 */
export class EffectError extends Error {
  override readonly name: string = 'EffectError';
  /** `null` if none was given, or if it was `NaN`. A negative pause is 0. */
  readonly retryAfterMs: number | null;
  readonly isFinal: boolean;

  /** @throws TypeError for an unknown option, or one of the wrong type */
  constructor(message: string, options: EffectErrorOptions = {}) {
    checkOptions('EffectError', options, OPTIONS);
    const { retryAfterMs = Number.NaN, isFinal = false, cause } = options;
    super(message, cause === undefined ? undefined : { cause });
    this.retryAfterMs = Number.isNaN(retryAfterMs) ? null : Math.max(0, retryAfterMs);
    this.isFinal = isFinal;
  }
}
