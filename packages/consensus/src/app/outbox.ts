/**
 * Applies the requests that change pending effects and dead letters.
 *
 * The log does not record which effects a command emitted: a replay emits them again, possibly with a newer release.
 * When the success or failure of an effect is applied, the outbox therefore checks that this replica has emitted the
 * same effect: with the same name, from the same entry, and at the same position among that entry's effects. The
 * effect's key contains the entry's index and the position.
 */

import type { ApplyContext } from '../base/ports/apply-function.ts';
import type { LogIndex } from '../core/ids.ts';
import type { EffectOutcome, System } from './requests.ts';
import {
  EFFECT_STAGES,
  type EffectRow,
  type EffectStage,
  effectTable,
  emissionOf,
  emittedEffects,
  type ReadTables,
  type Tables,
} from './tables.ts';

interface Found {
  readonly effect: string;
  readonly stage: EffectStage;
  readonly row: EffectRow;
}

/**
 * The minimum number of recently removed effects whose keys are remembered. If an outcome matches no effect, and its
 * attempt began before all remembered removals, the outcome is assumed to be a duplicate.
 */
const REMOVALS_MIN = 10_000;

export class Outbox {
  readonly #reportDifference: (description: string) => void;
  /**
   * The keys of the effects that were removed after the entry `sinceIndex`. When the set is full, it replaces
   * `#removedEarlier`. The keys distinguish a duplicate outcome from an outcome whose effect this replica never
   * emitted. They need not be replicated, because on replicas with equal states an unmatched outcome is always a
   * duplicate.
   */
  #removed = { sinceIndex: Number.POSITIVE_INFINITY, keys: new Set<string>() };
  #removedEarlier = this.#removed;

  constructor(reportDifference: (description: string) => void) {
    this.#reportDifference = reportDifference;
  }

  /** Forgets the removed keys. Call it with the applied index after the state was opened or restored. */
  startAt(index: LogIndex): void {
    this.#removed = { sinceIndex: index, keys: new Set() };
    this.#removedEarlier = this.#removed;
  }

  /**
   * Sets an effect's count of unfinished attempts. The count reveals an effect that crashes leaders: a leader raises it
   * before an attempt, and resets it if the attempt is interrupted without a crash. Returns false if the effect no
   * longer awaits the attempt.
   */
  attempt(tables: Tables, request: System<'attempt'>, { timeMs }: ApplyContext): boolean {
    const { effect, key, id, unfinished, retryAfterMs } = request;
    const found = find(tables, key, [effect]);
    if (found?.row.id !== id) {
      return false;
    }
    if (retryAfterMs === null) {
      move(tables, found, found.stage, { unfinished });
    } else {
      move(tables, found, 'failing', { unfinished, dueMs: timeMs + retryAfterMs });
    }
    return true;
  }

  /**
   * Removes an effect that has succeeded, and returns its row, or `undefined` for a duplicate report. Any attempt may
   * report the success, even one that a former leader started.
   */
  succeed(tables: Tables, request: System<'succeed'>, { logId }: ApplyContext): EffectRow | undefined {
    const found = this.#match(tables, request);
    if (found !== undefined) {
      this.#remove(tables, found, request.key, logId.index);
    }
    return found?.row;
  }

  /**
   * Records a failed attempt: schedules a retry, or makes the effect a dead letter. Returns the previous row, or
   * `undefined` if the report is outdated.
   */
  fail(tables: Tables, request: System<'fail'>, { logId, timeMs }: ApplyContext): EffectRow | undefined {
    const { id, error, retryAfterMs } = request;
    const found = this.#match(tables, request);
    if (found?.row.id !== id) {
      return undefined;
    }
    const { failures, unfinished } = found.row;
    // A failure that is retried shows that the effect does not crash the process, so the unfinished attempts before it
    // are not counted as failures.
    const counted = retryAfterMs === null ? Math.max(1, unfinished) : 1;
    move(tables, found, retryAfterMs === null ? 'dead' : 'failing', {
      dueMs: timeMs + (retryAfterMs ?? 0),
      id: logId.index,
      failures: failures + counted,
      unfinished: 0,
      error,
    });
    return found.row;
  }

  /** Applies the request of an operator. Returns false if there is no such effect. */
  resolve(tables: Tables, request: System<'retry' | 'discard' | 'discard-pending'>, at: ApplyContext): boolean {
    const { system, key } = request;
    const found = find(tables, key, emittedEffects(tables));
    if (found === undefined) {
      return false;
    }
    const isDead = found.stage === 'dead';
    const isForDeadLetter = system !== 'discard-pending';
    if (isDead !== isForDeadLetter) {
      return false;
    }
    if (system === 'retry') {
      move(tables, found, 'pending', { dueMs: at.timeMs, id: at.logId.index, failures: 0, error: null });
    } else {
      this.#remove(tables, found, key, at.logId.index);
    }
    return true;
  }

  /**
   * Returns the effect to which an outcome belongs, or `undefined` for a duplicate outcome. If this replica emitted the
   * effect under another name or position, reports the difference and returns the closest match. The outcome is then
   * applied to that match, so this node does not run the effect again.
   */
  #match(tables: ReadTables, { effect, key, seenAt }: EffectOutcome): Found | undefined {
    const exact = find(tables, key, [effect]);
    if (exact !== undefined) {
      return exact;
    }
    const wasRemoved = this.#removed.keys.has(key) || this.#removedEarlier.keys.has(key);
    if (wasRemoved) {
      return undefined;
    }
    const renamed = find(tables, key, emittedEffects(tables));
    if (renamed === undefined && seenAt < this.#removedEarlier.sinceIndex) {
      return undefined;
    }
    const { index, position } = emissionOf(key);
    const emitted = renamed === undefined ? 'none' : `'${renamed.effect}'`;
    this.#reportDifference(
      `the log has an outcome of '${effect}', effect number ${position + 1} of entry ${index}, ` +
        `but this node emitted ${emitted} there`,
    );
    return findByEntry(tables, effect, index) ?? renamed;
  }

  #remove(tables: Tables, { effect, stage, row }: Found, reportedKey: string, index: LogIndex): void {
    tables.remove(effectTable(stage, effect), row.key);
    this.#removed.keys.add(reportedKey);
    if (this.#removed.keys.size === REMOVALS_MIN) {
      this.#removedEarlier = this.#removed;
      this.#removed = { sinceIndex: index, keys: new Set() };
    }
  }
}

function find(tables: ReadTables, key: string, effects: readonly string[]): Found | undefined {
  for (const effect of effects) {
    for (const stage of EFFECT_STAGES) {
      const row = tables.get(effectTable(stage, effect), key);
      if (row !== undefined) {
        return { effect, stage, row };
      }
    }
  }
  return undefined;
}

/** Returns an effect with this name that the entry `index` emitted. */
function findByEntry(tables: ReadTables, effect: string, index: LogIndex): Found | undefined {
  for (const stage of EFFECT_STAGES) {
    for (const { key } of tables.earliest(effectTable(stage, effect))) {
      if (emissionOf(key).index === index) {
        return find(tables, key, [effect]);
      }
    }
  }
  return undefined;
}

function move(tables: Tables, { effect, stage, row }: Found, to: EffectStage, changes: Partial<EffectRow>): void {
  if (to !== stage) {
    tables.remove(effectTable(stage, effect), row.key);
  }
  tables.put(effectTable(to, effect), { ...row, ...changes });
}
