/**
 * Applies the requests that change pending effects and dead letters.
 *
 * The log does not record which effects a command emitted: a replay emits them again, possibly with a newer release. An
 * outcome therefore checks that its effect was emitted by the same entry, at the same position and under the same name.
 * The key contains the first two.
 */

import type { ApplyContext } from '../../base/ports/apply-function.ts';
import type { LogIndex } from '../../core/ids.ts';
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

/** At least this many removals are remembered. An outcome that took longer to arrive is assumed to be a duplicate. */
const REMOVALS_MIN = 10_000;

export class Outbox {
  readonly #reportDifference: (description: string) => void;
  /**
   * The keys that were removed after the entry `sinceIndex`, in two generations. They tell a duplicate outcome from one
   * whose effect this replica never emitted. They are not replicated: equal replicas ignore both kinds in any case.
   */
  #removed = { sinceIndex: Number.POSITIVE_INFINITY, keys: new Set<string>() };
  #removedEarlier = this.#removed;

  constructor(reportDifference: (description: string) => void) {
    this.#reportDifference = reportDifference;
  }

  /** Call when the state was opened or restored, with its position. */
  startAt(index: LogIndex): void {
    this.#removed = { sinceIndex: index, keys: new Set() };
    this.#removedEarlier = this.#removed;
  }

  /** Counts an attempt before it runs, or withdraws that. Returns false if the effect no longer awaits the attempt. */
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

  /** Any attempt may report the success, even one that a former leader started. Returns the row for the first report. */
  succeed(tables: Tables, request: System<'succeed'>, { logId }: ApplyContext): EffectRow | undefined {
    const found = this.#match(tables, request);
    if (found !== undefined) {
      this.#remove(tables, found, request.key, logId.index);
    }
    return found?.row;
  }

  /** Returns the row, unless the failure belongs to an attempt that has been superseded. */
  fail(tables: Tables, request: System<'fail'>, { logId, timeMs }: ApplyContext): EffectRow | undefined {
    const { id, error, retryAfterMs } = request;
    const found = this.#match(tables, request);
    if (found?.row.id !== id) {
      return undefined;
    }
    const { failures, unfinished } = found.row;
    // A failure shows that the process survives this effect, so the attempts that were lost before it do not count.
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
    if (found === undefined || (found.stage === 'dead') === (system === 'discard-pending')) {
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
   * Returns the effect to which an outcome belongs; none for a duplicate. If this release emitted it differently, that is
   * reported, and the closest match is returned, so that it does not run again where the node continues.
   */
  #match(tables: ReadTables, { effect, key, seenAt }: EffectOutcome): Found | undefined {
    const exact = find(tables, key, [effect]);
    if (exact !== undefined || this.#removed.keys.has(key) || this.#removedEarlier.keys.has(key)) {
      return exact;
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
    if (this.#removed.keys.add(reportedKey).size === REMOVALS_MIN) {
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
