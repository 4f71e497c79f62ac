/**
 * Finds the queues of effects with the longest backlog, for operators. The leader's queues would not do: they lack the
 * effects that wait for a retry, and the dead letters. Any node therefore reads the tables, in slices and only when it
 * is asked. An effect that changes its stage meanwhile may be missed, or counted twice.
 */

import type { EffectQueueStatus } from '../base/telemetry/metrics.ts';
import { queueNameOf, ROWS_PER_POLL } from './effect-queues.ts';
import type { AnyEffect } from './registry.ts';
import type { Replica } from './replica.ts';
import { EFFECT_STAGES, type EffectRow, type EffectStage, effectTable, firstRows, type Row } from './tables.ts';

const SHOWN_QUEUES = 10;
const SHOWN_NAME_CHARACTERS = 200;

/** After a count, the status starts no other for this many times as long, so that counting takes at most 5 % of a core. */
const PAUSE_FACTOR = 20;

/** A result is no longer shown once the next count has been due for this long, as when nobody has asked for an hour. */
const OUTDATED_MS = 10_000;

type Counts = Record<EffectStage, number>;

export class QueueBacklogs {
  readonly #replica: Replica;
  #counting: Promise<readonly EffectQueueStatus[]> | null = null;
  #latest: readonly EffectQueueStatus[] = [];
  #dueMs = Number.NEGATIVE_INFINITY;

  constructor(replica: Replica) {
    this.#replica = replica;
  }

  /** Returns the result of the latest count, and starts the next one if it is due. Never throws. */
  latest(): readonly EffectQueueStatus[] {
    const { handle } = this.#replica;
    const lateMs = handle.env.clock.nowMs() - this.#dueMs;
    if (lateMs >= 0 && this.#counting === null) {
      this.#latest = lateMs > OUTDATED_MS ? [] : this.#latest;
      this.count().catch((error: unknown) => handle.stopped ?? handle.env.fail(error));
    }
    return this.#latest;
  }

  /** Resolves with the longest backlogs, the longest first. Concurrent calls share one count. */
  count(): Promise<readonly EffectQueueStatus[]> {
    this.#counting ??= this.#countAll().finally(() => {
      this.#counting = null;
    });
    return this.#counting;
  }

  async #countAll(): Promise<readonly EffectQueueStatus[]> {
    const { clock, timers } = this.#replica.handle.env;
    const startedMs = clock.nowMs();
    const longest: EffectQueueStatus[] = [];
    for (const _slice of this.#slices(longest)) {
      await new Promise<void>((resolve) => timers.scheduleImmediate(resolve));
    }
    this.#latest = longest;
    this.#dueMs = clock.nowMs() + PAUSE_FACTOR * (clock.nowMs() - startedMs);
    return longest;
  }

  /** Fills `longest`, and yields after each full slice of rows. */
  *#slices(longest: EffectQueueStatus[]): Generator<void> {
    const withQueues = [...this.#replica.registry.effects].filter(([, { queueOf }]) => queueOf !== undefined);
    for (const [name, effect] of withQueues) {
      const byQueue = new Map<string, Counts>();
      for (const stage of EFFECT_STAGES) {
        yield* this.#countStage(name, effect, stage, byQueue);
      }
      for (const [queue, counts] of byQueue) {
        const least = longest[SHOWN_QUEUES - 1];
        if (least === undefined || backlogOf(counts) > backlogOf(least)) {
          longest.push({ effect: name, queue: queue.slice(0, SHOWN_NAME_CHARACTERS).toWellFormed(), ...counts });
          longest.sort((a, b) => backlogOf(b) - backlogOf(a)).splice(SHOWN_QUEUES);
        }
      }
    }
  }

  *#countStage(name: string, effect: AnyEffect, stage: EffectStage, byQueue: Map<string, Counts>): Generator<void> {
    const { handle, store } = this.#replica;
    const table = effectTable(stage, name);
    let after: Row | undefined;
    for (;;) {
      handle.assertRunning();
      const rows: EffectRow[] = store.readTables((tables) => firstRows(tables, table, ROWS_PER_POLL, after));
      for (const row of rows) {
        byQueue.getOrInsertComputed(queueNameOf(effect, row), () => ({ pending: 0, failing: 0, dead: 0 }))[stage] += 1;
      }
      if (rows.length < ROWS_PER_POLL) {
        return;
      }
      after = rows.at(-1);
      yield;
    }
  }
}

/** All three stages count towards `maxEffects`. */
function backlogOf({ pending, failing, dead }: Counts): number {
  return pending + failing + dead;
}
