/** Applies the requests that change pending effects and dead letters. */

import type { ApplyContext } from '../../base/ports/apply-function.ts';
import type { System } from './requests.ts';
import {
  EFFECT_STAGES,
  type EffectRow,
  type EffectStage,
  effectTable,
  emittedEffects,
  type ReadTables,
  type Tables,
} from './tables.ts';

interface Found {
  readonly effect: string;
  readonly stage: EffectStage;
  readonly row: EffectRow;
}

export class Outbox {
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
  succeed(tables: Tables, request: System<'succeed'>): EffectRow | undefined {
    const found = find(tables, request.key, [request.effect]);
    if (found !== undefined) {
      tables.remove(effectTable(found.stage, found.effect), request.key);
    }
    return found?.row;
  }

  /** Returns the row, unless the failure belongs to an attempt that has been superseded. */
  fail(tables: Tables, request: System<'fail'>, { logId, timeMs }: ApplyContext): EffectRow | undefined {
    const { id, error, retryAfterMs } = request;
    const found = find(tables, request.key, [request.effect]);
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
      tables.remove(effectTable(found.stage, found.effect), key);
    }
    return true;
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

function move(tables: Tables, { effect, stage, row }: Found, to: EffectStage, changes: Partial<EffectRow>): void {
  if (to !== stage) {
    tables.remove(effectTable(stage, effect), row.key);
  }
  tables.put(effectTable(to, effect), { ...row, ...changes });
}
