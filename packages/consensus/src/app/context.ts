/** The context of a command. It collects timers and effects, which are written only if the command succeeds. */

import type { ApplyContext } from '../base/ports/apply-function.ts';
import { checkOptions, type OptionRules, POSITIVE, rule } from '../base/validation.ts';
import type { LogId } from '../core/ids.ts';
import { hashOfValue } from '../data/value-hash.ts';
import { detachedFromViews } from '../journal/journal.ts';
import type { CommandContext, CommandTaking, EffectTaking, GroupContext } from './handlers.ts';
import { type DeterministicRandom, seededRandom } from './random.ts';
import type { Declaration } from './recurring-timers.ts';
import type { Registry } from './registry.ts';
import {
  type AppTransaction,
  checkedTime,
  checkKey,
  type EffectRow,
  effectKey,
  effectTable,
  pack,
  type StoredInput,
  type TableName,
  type TimerRow,
} from './tables.ts';

/** A timer to set, or to cancel if `timer` is `null`; or an effect to add. */
export type Write =
  | { readonly key: string; readonly timer: null }
  | ({ readonly key: string; readonly keepsDueTime: boolean } & Declaration)
  | { readonly table: TableName<EffectRow>; readonly row: EffectRow };

/** The maximum encoded size of the input of a timer or an effect. */
const INPUT_BYTES_MAX = 1024 * 1024;

/** From this cluster version on, `schedule` refuses a time in seconds, and an identical recurring timer keeps its time. */
export const TIMER_RULES_CLUSTER_VERSION = 7;

/** The Unix times in seconds of the years 2001 to 2286. In ms, they are in the first four months of 1970. */
const SECONDS = { min: 1e9, max: 1e10 } as const;

type AnyWhen = { readonly [Name in 'atMs' | 'afterMs' | 'everyMs']?: number | undefined } & {
  readonly recurring?: true;
};

const WHEN: OptionRules<AnyWhen> = {
  atMs: true,
  afterMs: true,
  everyMs: POSITIVE,
  recurring: rule('true', (value) => value === true),
};

export class Context implements CommandContext {
  readonly logId: LogId;
  readonly timeMs: number;
  readonly version: number;
  readonly nonce: number;
  readonly timer: CommandContext['timer'];
  readonly group: CommandContext['group'];
  readonly #registry: Registry;
  readonly #clusterVersion: number;
  readonly #transaction: Pick<AppTransaction, 'countWork'> | undefined;
  #writes: Write[] | null = null;
  #emitted = 0;
  #random: DeterministicRandom | null = null;
  #isClosed = false;

  constructor(
    {
      registry,
      group,
      clusterVersion,
      transaction,
    }: {
      readonly registry: Registry;
      readonly clusterVersion: number;
      readonly transaction?: Pick<AppTransaction, 'countWork'>;
    } & GroupContext,
    { logId, timeMs, version, nonce }: ApplyContext,
    timer: CommandContext['timer'],
  ) {
    this.logId = logId;
    this.timeMs = timeMs;
    this.version = version;
    this.nonce = nonce;
    this.timer = timer;
    this.group = group;
    this.#registry = registry;
    this.#clusterVersion = clusterVersion;
    this.#transaction = transaction;
  }

  // `random` and the following functions are getters that return closures. A command can therefore destructure its
  // context, and only the closures that it uses are created.

  get random(): CommandContext['random'] {
    return this.#seeded().random;
  }

  get uuid(): CommandContext['uuid'] {
    return this.#seeded().uuid;
  }

  get schedule(): CommandContext['schedule'] {
    return (key, command, input, when) => this.#schedule(key, command, input, when);
  }

  get cancel(): CommandContext['cancel'] {
    return (key) => {
      checkKey('the key of a timer', key);
      this.#add({ key, timer: null }, undefined);
    };
  }

  get emit(): CommandContext['emit'] {
    return (effect, input) => this.#emit(effect, input);
  }

  /** Ends the command. Returns its writes in order, or `null` if it has none. */
  close(): readonly Write[] | null {
    this.#isClosed = true;
    return this.#writes;
  }

  #seeded(): DeterministicRandom {
    this.#random ??= seededRandom(this);
    return this.#random;
  }

  #schedule(key: string, handler: CommandTaking<never>, input: unknown, when: AnyWhen): void {
    checkKey('the key of a timer', key);
    const command = this.#registry.nameOf('command', handler);
    const { atMs, repeat } = timesOf(when, this.timeMs);
    const hasNewRules = this.#clusterVersion >= TIMER_RULES_CLUSTER_VERSION;
    if (hasNewRules) {
      checkNotSeconds(when, this.timeMs);
    }
    if (repeat === 'next-time' && this.#registry.allCommands.get(command)?.nextTime === undefined) {
      throw new TypeError(`the command '${command}' needs a nextTime function to be scheduled with 'recurring'`);
    }
    const dueMs = atMs ?? this.timeMs;
    const row = { key, dueMs, id: this.logId.index, command, ...storedInput(input), atMs, repeat, error: null };
    if (this.#registry.activeNameOf(handler, this.version) !== null) {
      const { afterMs } = when;
      const storesDelay = hasNewRules && repeat !== null && afterMs !== undefined;
      this.#add(
        {
          key,
          timer: storesDelay ? { ...row, afterMs } : row,
          isAnchored: when.atMs !== undefined,
          keepsDueTime: hasNewRules,
        },
        input,
      );
    }
  }

  #emit(handler: EffectTaking<never>, input: unknown): string {
    const table = effectTable('pending', this.#registry.nameOf('effect', handler));
    const key = effectKey(this, this.#emitted);
    const { timeMs: dueMs, logId } = this;
    const row = { key, dueMs, id: logId.index, ...storedInput(input), failures: 0, unfinished: 0, error: null };
    this.#add({ table, row }, input);
    this.#emitted += 1;
    return key;
  }

  #add(write: Write, input: unknown): void {
    if (this.#isClosed) {
      throw new TypeError('the context of a command can be used only until the command returns');
    }
    this.#transaction?.countWork?.('row' in write ? write.row.key : write.key, input);
    this.#writes ??= [];
    this.#writes.push(write);
  }
}

function timesOf(when: AnyWhen, nowMs: number): Pick<TimerRow, 'atMs' | 'repeat'> {
  checkOptions('schedule', when, WHEN);
  const { atMs, afterMs, everyMs, recurring } = when;
  const starts = [atMs, afterMs, recurring].filter((value) => value !== undefined).length;
  const isValidWithoutInterval = everyMs === undefined && starts === 1;
  const isValidInterval = everyMs !== undefined && starts <= 1 && recurring !== true;
  if (!isValidWithoutInterval && !isValidInterval) {
    throw new TypeError(
      'schedule takes one of atMs, afterMs and recurring, or everyMs with an optional atMs or afterMs',
    );
  }
  if (recurring === true) {
    return { atMs: null, repeat: 'next-time' };
  }
  const delayMs = afterMs === undefined ? everyMs : afterMs;
  const firstMs = atMs === undefined ? nowMs + checkedTime('the delay', delayMs) : atMs;
  return { atMs: checkedTime('the time of a timer', firstMs), repeat: everyMs ?? null };
}

function checkNotSeconds({ atMs = 0 }: AnyWhen, nowMs: number): void {
  const isClockSet = nowMs >= SECONDS.min * 1000;
  if (isClockSet && atMs >= SECONDS.min && atMs < SECONDS.max) {
    throw new RangeError(`atMs is ${atMs}, which is in 1970 and looks like a time in seconds: multiply it by 1000`);
  }
}

function storedInput(given: unknown): StoredInput {
  const input = detachedFromViews(given);
  const packed = pack(input);
  if (packed.length > INPUT_BYTES_MAX) {
    throw new RangeError(
      `the input has ${packed.length} bytes, more than ${INPUT_BYTES_MAX}: keep the data in the state`,
    );
  }
  // `| 0` makes the hash a signed 32-bit integer, which V8 stores in the row without a separate allocation.
  return { $packed: packed, inputHash: hashOfValue(input) | 0 };
}
