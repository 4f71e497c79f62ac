/** The requests that an application writes to the log. */

import type { LogIndex } from '../../core/ids.ts';
import type { Packed } from './tables.ts';

/** A call of a command, with its parsed input. */
export interface CommandRequest {
  readonly command: string;
  readonly input: unknown;
  readonly idempotency?: Idempotency;
}

/** The limits are those of the proposing node, so that nodes with different settings still retain the same keys. */
export interface Idempotency {
  readonly key: string;
  /** A hash of the input, if possible before it was parsed: defaults and releases may differ between two calls. */
  readonly fingerprint: string;
  readonly retentionMs: number;
  readonly maxKeys: number;
}

/**
 * The result of `nextTime`: the following occurrence, or the first one if the timer had none. `null` ends the timer, and
 * `'unknown'` means that `nextTime` failed.
 */
export type NextTime = number | null | 'unknown';

/** A request of the leader or an operator; clients cannot make these. Applying one again has no effect. */
export type SystemRequest =
  | { readonly system: 'fire'; readonly key: string; readonly id: LogIndex; readonly nextMs: NextTime }
  | { readonly system: 'postpone'; readonly key: string; readonly id: LogIndex; readonly error: string }
  | { readonly system: 'cancel'; readonly key: string }
  /** Sets `EffectRow.unfinished`. With `retryAfterMs`, the next leader waits that long before it tries again. */
  | (EffectId & { readonly system: 'attempt'; readonly unfinished: number; readonly retryAfterMs: number | null })
  | (EffectOutcome & { readonly system: 'succeed'; readonly result: unknown })
  /** Without `retryAfterMs`, the effect becomes a dead letter. */
  | (EffectOutcome & { readonly system: 'fail'; readonly error: string; readonly retryAfterMs: number | null })
  | { readonly system: 'retry' | 'discard' | 'discard-pending'; readonly key: string }
  /** Responds with the stored outcome of an earlier call, and changes nothing. See `idempotency.ts`. */
  | { readonly system: 'repeat'; readonly response: Packed };

export type System<Name> = SystemRequest & { readonly system: Name };

export const SYSTEM_REQUESTS: ReadonlySet<unknown> = new Set<SystemRequest['system']>([
  'fire',
  'postpone',
  'cancel',
  'attempt',
  'succeed',
  'fail',
  'retry',
  'discard',
  'discard-pending',
  'repeat',
]);

interface EffectId {
  readonly effect: string;
  readonly key: string;
  readonly id: LogIndex;
}

export interface EffectOutcome extends EffectId {
  /** An index after which the effect was still in its table on the node that ran it. */
  readonly seenAt: LogIndex;
  /** The effect's `onResult` or `onDead`. */
  readonly command: string | null;
}
