/** The requests that an application writes to the log. */

import type { WorkHold } from '../base/work-hold.ts';
import type { LogIndex } from '../core/ids.ts';
import type { Packed } from './tables.ts';

/** A request that may run a command. */
export interface RollbackChoice {
  /**
   * The command's option on the proposing node. If `apply` read the option itself, a release that changes it would make
   * the replicas diverge, and would change the results of a replay.
   */
  readonly rollsBack?: false | undefined;
}

/** A call of a command, with its parsed input. */
export interface CommandRequest extends RollbackChoice {
  readonly command: string;
  readonly input: unknown;
  readonly idempotency?: Idempotency;
}

/** False for a system request, which may also name a command. */
export function isCommandRequest(request: unknown): request is CommandRequest {
  const fields = Object(request);
  return typeof fields['command'] === 'string' && !('system' in fields);
}

/** The limits of the proposing node. A request carries them, so that all nodes retain the same keys. */
export interface KeyLimits {
  readonly retentionMs: number;
  /** The oldest keys beyond this number are dropped. */
  readonly maxKeys: number;
  /**
   * Replaces `maxKeys` from cluster version 7 on: the oldest keys beyond `keys` are dropped only if they are at least
   * `keptMs` old. It is absent if the application sets `maxKeys`.
   */
  readonly room?: { readonly keys: number; readonly keptMs: number };
}

/** The limits that decide how the keys age. */
export type Retention = Pick<KeyLimits, 'retentionMs' | 'room'>;

/** The idempotency key of a call. */
export interface Idempotency extends KeyLimits {
  readonly key: string;
  /**
   * A hash of the input. The unparsed input is used if possible, because a schema may parse a retry differently, for
   * example with a generated default or in a newer release.
   */
  readonly fingerprint: string;
  /** Stores this key and all later ones in the order of their age. */
  readonly evictsByAge?: true;
  /** Only records the time in `key-clock.ts`, and does not run the request's command. */
  readonly isClockTick?: true;
}

/**
 * The result of a command's `nextTime`: the time of the timer's next occurrence. `null` ends the timer, and `'unknown'`
 * means that `nextTime` failed.
 */
export type NextTime = number | null | 'unknown';

/**
 * A request from the leader or an operator. Clients cannot make these requests. Applying the same request twice has no
 * further effect on the application.
 */
export type SystemRequest =
  | (RollbackChoice & {
      readonly system: 'fire';
      readonly key: string;
      readonly id: LogIndex;
      readonly nextMs: NextTime;
    })
  /** `error` is `null` for a timer that only waits for its `graceMs`. */
  | { readonly system: 'postpone'; readonly key: string; readonly id: LogIndex; readonly error: string | null }
  | { readonly system: 'cancel'; readonly key: string }
  /**
   * Sets the effect's number of started attempts without an outcome (`EffectRow.unfinished`). With `retryAfterMs`, the
   * next leader waits that long before it tries again.
   */
  | (EffectId & { readonly system: 'attempt'; readonly unfinished: number; readonly retryAfterMs: number | null })
  | (EffectOutcome & {
      readonly system: 'succeed';
      readonly result: unknown;
      /** An `onResult` that must not run now, and why. It becomes a dead letter. From cluster version 8 on. */
      readonly refused?: { readonly command: string; readonly error: string };
    })
  /** Records a failed attempt. If `retryAfterMs` is `null`, the effect becomes a dead letter. */
  | (EffectOutcome & { readonly system: 'fail'; readonly error: string; readonly retryAfterMs: number | null })
  | { readonly system: 'retry' | 'discard' | 'discard-pending'; readonly key: string }
  /** Runs the command of a dead letter again. It names the command, so that a leader which lacks it refuses. */
  | (RollbackChoice & {
      readonly system: 'rerun';
      readonly key: string;
      readonly id: LogIndex;
      readonly command: string;
    })
  /** Advances the clock of the idempotency keys, and removes some that have expired. From cluster version 8 on. */
  | (Retention & { readonly system: 'expire-keys' })
  /** Sets or ends the hold of timers and effects. From cluster version 8 on. */
  | { readonly system: 'hold'; readonly hold: WorkHold | null }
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
  'rerun',
  'expire-keys',
  'hold',
  'repeat',
]);

interface EffectId {
  readonly effect: string;
  readonly key: string;
  readonly id: LogIndex;
}

export interface EffectOutcome extends EffectId, RollbackChoice {
  /** The applied index of the node that ran the effect, at the time when it read the effect from its table. */
  readonly seenAt: LogIndex;
  /** The name of the command to run for this outcome (the effect's `onResult` or `onDead`), or `null` for none. */
  readonly command: string | null;
}
