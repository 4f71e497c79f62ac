/** The methods with which an operator inspects and repairs timers, effects and dead letters. */

import { abortable } from '../base/abort.ts';
import type { CallOptions } from '../base/deadline.ts';
import { ConsensusError } from '../base/errors.ts';
import type { EffectQueueStatus } from '../base/telemetry/metrics.ts';
import { POSITIVE } from '../base/validation.ts';
import type { ConsensusNode } from '../node/consensus-node.ts';
import type { ReadOptions } from '../node/methods/reader.ts';
import { queueNameOf } from './effect-queues.ts';
import { COMMAND_PREFIX, inputOf, LETTERS, type LetterRow, sourceOf, timerOf } from './failed-commands.ts';
import { holdOf } from './hold.ts';
import type { QueueBacklogs } from './queue-backlogs.ts';
import type { Registry } from './registry.ts';
import type { Replica } from './replica.ts';
import {
  checkKey,
  type EffectRow,
  type EffectStage,
  effectTable,
  emittedEffects,
  firstRows,
  type ReadTables,
  type Row,
  TIMERS,
  type TimerRow,
  unpack,
} from './tables.ts';

/** A timer that has not fired yet, or that recurs. */
export interface PendingTimer {
  readonly key: string;
  readonly command: string;
  readonly input: unknown;
  /** The next occurrence, in ms since 1970; `null` until the leader has called `nextTime`. */
  readonly atMs: number | null;
  /** Why the leader could not fire the timer; otherwise `null`. */
  readonly error: string | null;
  /** The position in the list, for the option `after`. */
  readonly cursor: string;
}

/** An effect that is running, or is waiting for its first or next attempt. */
export interface PendingEffect {
  readonly key: string;
  readonly effect: string;
  readonly input: unknown;
  /** The effect's queue, if it has `queueOf`. */
  readonly queue?: string;
  /**
   * The number of recorded attempts. It counts the failed attempts, plus any attempts that were started after a
   * failover and have no outcome yet.
   */
  readonly attempts: number;
  /** When the effect became due or, after a failure, when its next attempt is due, in ms since 1970. */
  readonly atMs: number;
  /** The message of the last failure; `null` if there was none. */
  readonly error: string | null;
  /** The position in the list, for the option `after`. */
  readonly cursor: string;
}

/** An effect that is no longer retried, or the command of a timer, `onResult` or `onDead` that has thrown. */
export interface DeadLetter {
  /** The key of the effect. For a command, `timer:`, `onResult:` or `onDead:`, and the key of its timer or effect. */
  readonly key: string;
  /** The name of the effect. For a command, `command:` and its name. */
  readonly effect: string;
  /** Present only for a command. */
  readonly command?: {
    readonly name: string;
    readonly trigger: 'timer' | 'onResult' | 'onDead';
    /** False if the command has `rollsBack: false`. A retry then repeats the changes that it made before it threw. */
    readonly isUndone: boolean;
  };
  /** The input of the effect or the command. That of `onResult` includes the effect's result. */
  readonly input: unknown;
  readonly attempts: number;
  /** The message of the last failure, and its time in ms since 1970. */
  readonly error: string;
  readonly failedAtMs: number;
  /** The position in the list, for the option `after`. */
  readonly cursor: string;
}

/** The options of a listing. */
export interface ListOptions extends ReadOptions {
  /** The maximum number of items. Default 100. */
  readonly limit?: number | undefined;
  /**
   * The `cursor` of the previous page's last item; any other text is a `TypeError`. An item whose time changes between
   * two pages may be missed, or listed twice. Default: from the start.
   */
  readonly after?: string | undefined;
}

/** Timers, effects and dead letters. The methods work on every node, and fail like `read` or `propose`. */
export interface OperatorApi {
  readonly timers: {
    /** Lists the pending timers, the next one first. */
    list(options?: ListOptions): Promise<PendingTimer[]>;
    /** Returns the timer with this key, or `null`. */
    get(key: string, options?: ReadOptions): Promise<PendingTimer | null>;
    /** Cancels a timer, and deletes its dead letter. Resolves with `false` if this key has neither. */
    cancel(key: string, options?: CallOptions): Promise<boolean>;
  };
  readonly effects: {
    /** Lists the pending effects. Effects that await a retry come first. The remaining effects follow, oldest first. */
    list(options?: ListOptions): Promise<PendingEffect[]>;
    /**
     * Lists the ten queues with the most pending effects and dead letters, the longest first. It reads all effects that
     * have `queueOf`, while the node keeps serving, and `timeoutMs` does not limit that.
     */
    queues(options?: ReadOptions): Promise<readonly EffectQueueStatus[]>;
    /**
     * Deletes a pending effect without calling `onResult` or `onDead`. An attempt that is running is not interrupted, and
     * its outcome is ignored. Resolves with `false` if no effect with this key is pending.
     */
    discard(key: string, options?: CallOptions): Promise<boolean>;
    /**
     * Starts the timers and effects of a copy that was restored with `effects: 'hold'`, including all that are overdue.
     * Resolves with `false` if they are not held.
     * @throws RangeError if the hold is permanent
     */
    resume(options?: CallOptions): Promise<boolean>;
  };
  readonly deadLetters: {
    /** Lists the dead letters, the oldest first. */
    list(options?: ListOptions): Promise<DeadLetter[]>;
    /**
     * Runs an effect again, with the same key and a reset attempt count. For a command, runs only that command, which stays
     * a dead letter if it throws again. Resolves with `false` if there is no dead letter with this key.
     */
    retry(key: string, options?: CallOptions): Promise<boolean>;
    /** Deletes a dead letter. Resolves with `false` if there is none with this key. */
    discard(key: string, options?: CallOptions): Promise<boolean>;
  };
}

export function operatorApi(
  node: ConsensusNode<unknown, unknown>,
  replica: Replica,
  backlogs: QueueBacklogs,
): OperatorApi {
  const { store, registry } = replica;
  const change =
    (system: 'cancel' | 'retry' | 'discard' | 'discard-pending') => async (key: string, options?: CallOptions) => {
      checkKey('the key', system === 'cancel' ? key : sourceOf(key));
      return (await node.propose({ system, key }, options)) === true;
    };
  const list =
    <Item>(lists: readonly Position['list'][], read: (tables: ReadTables, limit: number, after?: Position) => Item[]) =>
    async ({ limit = 100, after, ...options }: ListOptions = {}) => {
      if (!POSITIVE.accepts(limit)) {
        throw new RangeError(`limit must be ${POSITIVE.expected}`);
      }
      const position = after === undefined ? undefined : positionOf(after, lists);
      return await node.read(() => store.readTables((tables) => read(tables, limit, position)), options);
    };
  return {
    timers: {
      list: list(['timers'], (tables, limit, after) => firstRows(tables, TIMERS, limit, after).map(pendingTimer)),
      get: async (key, options) => {
        checkKey('the key', key);
        const row = await node.read(() => store.readTables((tables) => tables.get(TIMERS, key)), options);
        return row === undefined ? null : pendingTimer(row);
      },
      cancel: change('cancel'),
    },
    effects: {
      list: list(['failing', 'pending'], (tables, limit, after) => pendingEffects(registry, tables, limit, after)),
      queues: async (options) => {
        await node.read(() => undefined, options);
        return await abortable(backlogs.count(), options?.signal);
      },
      discard: change('discard-pending'),
      resume: (options) => resume(node, replica, options),
    },
    deadLetters: {
      list: list(['dead'], deadLetters),
      retry: (key, options) =>
        sourceOf(key) === key ? change('retry')(key, options) : rerun(node, replica, key, options),
      discard: change('discard'),
    },
  };
}

async function resume(
  node: ConsensusNode<unknown, unknown>,
  { store }: Replica,
  options?: CallOptions,
): Promise<boolean> {
  // Without a hold, some members may run a release that does not know the request.
  const hold = await node.read(() => store.readTables(holdOf), options);
  if (hold === 'permanent') {
    throw new RangeError('the timers and effects of this copy are held permanently');
  }
  return hold !== null && (await node.propose({ system: 'hold', hold: null }, options)) !== null;
}

async function rerun(
  node: ConsensusNode<unknown, unknown>,
  { store, registry, rehearsals }: Replica,
  key: string,
  options: CallOptions | undefined,
): Promise<boolean> {
  checkKey('the key', sourceOf(key));
  const letter = await node.read(() => store.readTables((tables) => tables.get(LETTERS, key)), options);
  if (letter === undefined) {
    return false;
  }
  const { id, command } = letter;
  rehearsals.check({ command, input: inputOf(letter) }, timerOf(letter));
  try {
    return (
      (await node.propose(registry.withRollbackChoice({ system: 'rerun', key, id, command }, command), options)) ===
      true
    );
  } catch (error) {
    const hasThrownAgain = ConsensusError.is(error) && error.code === 'APPLY_FAILED';
    if (hasThrownAgain) {
      return true;
    }
    throw error;
  }
}

function pendingTimer(row: TimerRow): PendingTimer {
  const { key, command, $packed, atMs, error } = row;
  return { key, command, input: unpack($packed), atMs, error, cursor: cursorOf('timers', row) };
}

function pendingEffects({ effects }: Registry, tables: ReadTables, limit: number, after?: Position): PendingEffect[] {
  const isPastFailing = after?.list === 'pending';
  const failing = isPastFailing ? [] : firstEffects(tables, 'failing', limit, after);
  return [...failing, ...firstEffects(tables, 'pending', limit, isPastFailing ? after : undefined)]
    .slice(0, limit)
    .map((row) => {
      const { key, effect, $packed, failures, unfinished, dueMs, error, cursor } = row;
      const handler = effects.get(effect);
      const queue = handler?.queueOf !== undefined && { queue: queueNameOf(handler, row) };
      return {
        key,
        effect,
        input: unpack($packed),
        ...queue,
        attempts: failures + unfinished,
        atMs: dueMs,
        error,
        cursor,
      };
    });
}

function deadLetters(tables: ReadTables, limit: number, after?: Position): DeadLetter[] {
  const effects = firstEffects(tables, 'dead', limit, after).map(
    ({ key, effect, $packed, failures, error, dueMs, cursor }) => ({
      key,
      effect,
      input: unpack($packed),
      attempts: failures,
      error: error ?? '',
      failedAtMs: dueMs,
      cursor,
    }),
  );
  return [...effects, ...firstRows(tables, LETTERS, limit, after).map(failedCommand)]
    .sort((a, b) => a.failedAtMs - b.failedAtMs || (a.key < b.key ? -1 : 1))
    .slice(0, limit);
}

function failedCommand(row: LetterRow): DeadLetter {
  const { key, command: name, trigger, isUndone, failures, error, dueMs } = row;
  return {
    key,
    effect: COMMAND_PREFIX + name,
    command: { name, trigger, isUndone },
    input: inputOf(row),
    attempts: failures,
    error: String(unpack(error.$packed)),
    failedAtMs: dueMs,
    cursor: cursorOf('dead', row),
  };
}

function firstEffects(
  tables: ReadTables,
  stage: EffectStage,
  limit: number,
  after: Position | undefined,
): (EffectRow & { effect: string; cursor: string })[] {
  return emittedEffects(tables)
    .flatMap((effect) => firstRows(tables, effectTable(stage, effect), limit, after).map((row) => ({ effect, ...row })))
    .sort((a, b) => a.dueMs - b.dueMs || (a.key < b.key ? -1 : 1))
    .slice(0, limit)
    .map((row) => ({ ...row, cursor: cursorOf(stage, row) }));
}

/** What a cursor stands for. It stays valid when its row is removed. */
interface Position extends Row {
  readonly list: 'timers' | EffectStage;
}

/** A cursor needs no quotes in a shell or a URL. */
function cursorOf(list: Position['list'], { dueMs, key }: Row): string {
  return `${list}_${dueMs}_${Buffer.from(key).toString('base64url')}`;
}

function positionOf(cursor: unknown, lists: readonly Position['list'][]): Position {
  const [, name, dueMs, key] = /^([a-z]+)_(-?\d{1,17})_([\w-]{1,700})$/.exec(String(cursor)) ?? [];
  const list = lists.find((each) => each === name);
  if (list === undefined || key === undefined) {
    throw new TypeError('after must be the cursor of an item of the same list');
  }
  return { list, dueMs: Number(dueMs), key: Buffer.from(key, 'base64url').toString() };
}
