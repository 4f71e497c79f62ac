/** The requests that an application writes to the log. */

import type { LogIndex } from '../../core/ids.ts';

/** A call of a command, with its parsed input. */
export interface CommandRequest {
  readonly command: string;
  readonly input: unknown;
  readonly idempotency?: Idempotency;
}

/** The limits are those of the proposing node, so that nodes with different settings still retain the same keys. */
export interface Idempotency {
  readonly key: string;
  /** A hash of the input before it was parsed, since a schema's defaults may differ between two calls. */
  readonly fingerprint: string;
  readonly retentionMs: number;
  readonly maxKeys: number;
}

/** A request of the leader or an operator; clients cannot make these. Applying one again has no effect. */
export type SystemRequest =
  /** `nextMs` is the result of `nextTime`: the following occurrence, or the first one if the timer had none. */
  | { readonly system: 'fire'; readonly key: string; readonly id: LogIndex; readonly nextMs: number | null }
  | { readonly system: 'postpone'; readonly key: string; readonly id: LogIndex; readonly error: string }
  | { readonly system: 'cancel'; readonly key: string }
  | (EffectOutcome & { readonly system: 'succeed'; readonly result: unknown })
  /** Without `retryAfterMs`, the effect becomes a dead letter. */
  | (EffectOutcome & { readonly system: 'fail'; readonly error: string; readonly retryAfterMs: number | null })
  | { readonly system: 'retry' | 'discard'; readonly key: string };

export const SYSTEM_REQUESTS: ReadonlySet<unknown> = new Set<SystemRequest['system']>([
  'fire',
  'postpone',
  'cancel',
  'succeed',
  'fail',
  'retry',
  'discard',
]);

interface EffectOutcome {
  readonly effect: string;
  readonly key: string;
  readonly id: LogIndex;
  /** The effect's `onResult` or `onDead`. */
  readonly command: string | null;
}
