/**
 * The clock by which idempotency keys age, from cluster version 7 on: the log's time minus a replicated offset.
 *
 * A leader that has just started, or a group that has just woken, cannot tell downtime from a wall clock that has leapt
 * ahead. Timers must trust the clock, but a key may safely be kept for longer. So if two consecutive keyed calls have
 * different terms, the time between them counts only up to half of a key's guaranteed life. The rest goes to the offset.
 *
 * From cluster version 8 on, the leader also advances the clock while there are keys but no keyed calls. After two such
 * halves, every key has had its guaranteed life. The clock is then *unguarded*: until the next keyed call, all time counts.
 */

import type { Retention } from './requests.ts';
import { KEYS, KEYS_BY_AGE, type ReadTables, type Row, type TableName, type Tables } from './tables.ts';

/** A position in the log. */
interface Moment {
  readonly term: number;
  readonly timeMs: number;
}

/** The term and the time of a recent keyed call, or of the leader's last request to expire keys. */
interface ClockRow extends Row, Moment {
  readonly offsetMs: number;
  /** Only after such a request: the time that has counted since the last keyed call. */
  readonly idleMs?: number;
}

const KEY_CLOCK: TableName<ClockRow> = 'key-clock';
const ROW_KEY = 'clock';

/**
 * Within a term, the row is rewritten only after this share of the longest counted gap, which saves a write for most
 * calls. An outdated row can only prolong the life of keys.
 */
const PRECISION = 1 / 100;

/** Returns the time of the keys for a keyed call that is being applied, and records that call. */
export function advanceKeyClock(tables: Tables, now: Moment, retention: Retention): number {
  const row = tables.get(KEY_CLOCK, ROW_KEY);
  const offsetMs = offsetAt(now, row ?? momentOfNewestKey(tables, now, retention), retention);
  if (row === undefined || isOutdated(row, now, retention)) {
    tables.put(KEY_CLOCK, { key: ROW_KEY, dueMs: 0, term: now.term, timeMs: now.timeMs, offsetMs });
  }
  return now.timeMs - offsetMs;
}

/** Like `advanceKeyClock`, for a request that stores no key. */
export function advanceIdleKeyClock(tables: Tables, now: Moment, retention: Retention): number {
  const previous = tables.get(KEY_CLOCK, ROW_KEY) ?? momentOfNewestKey(tables, now, retention);
  const offsetMs = offsetAt(now, previous, retention);
  const countedMs = now.timeMs - offsetMs - (previous.timeMs - previous.offsetMs);
  const idleMs = (previous.idleMs ?? 0) + countedMs;
  tables.put(KEY_CLOCK, { key: ROW_KEY, dueMs: 0, term: now.term, timeMs: now.timeMs, offsetMs, idleMs });
  return now.timeMs - offsetMs;
}

/**
 * Returns the log time at which `advanceIdleKeyClock` must next be called, so that the clock shows `keyMs` without delay,
 * even if the term changes.
 */
export function nextAdvanceMs(tables: ReadTables, keyMs: number, retention: Retention): number {
  const row = tables.get(KEY_CLOCK, ROW_KEY);
  if (row === undefined) {
    return keyMs;
  }
  const reachedMs = keyMs + row.offsetMs;
  return isUnguarded(row, retention) ? reachedMs : Math.min(reachedMs, row.timeMs + gapMaxMs(retention));
}

/** Estimates what `advanceKeyClock` would return. */
export function readKeyClock(tables: ReadTables, now: Moment, retention: Retention): number {
  const row = tables.get(KEY_CLOCK, ROW_KEY);
  return now.timeMs - (row === undefined ? 0 : offsetAt(now, row, retention));
}

/** True if the clock is in use, and `advanceKeyClock` would record something new. */
export function needsTick(tables: ReadTables, now: Moment, retention: Retention): boolean {
  const row = tables.get(KEY_CLOCK, ROW_KEY);
  return row !== undefined && isOutdated(row, now, retention);
}

function isOutdated(row: ClockRow, now: Moment, retention: Retention): boolean {
  return (
    row.idleMs !== undefined || row.term !== now.term || now.timeMs - row.timeMs >= PRECISION * gapMaxMs(retention)
  );
}

function offsetAt(now: Moment, previous: Omit<ClockRow, keyof Row>, retention: Retention): number {
  const countsFully = now.term === previous.term || isUnguarded(previous, retention);
  const excessMs = countsFully ? 0 : now.timeMs - previous.timeMs - gapMaxMs(retention);
  return previous.offsetMs + Math.max(0, excessMs);
}

function isUnguarded({ idleMs = 0 }: Pick<ClockRow, 'idleMs'>, retention: Retention): boolean {
  return idleMs >= 2 * gapMaxMs(retention);
}

function gapMaxMs({ retentionMs, room }: Retention): number {
  return Math.ceil((room?.keptMs ?? retentionMs) / 2);
}

/** Stands in for the row at the first call of cluster version 7. The term of that key is unknown. */
function momentOfNewestKey(tables: ReadTables, now: Moment, { retentionMs }: Retention): Omit<ClockRow, keyof Row> {
  const isByAge = tables.size(KEYS_BY_AGE) > 0;
  let timeMs = now.timeMs;
  for (const { dueMs } of tables.earliest(isByAge ? KEYS_BY_AGE : KEYS)) {
    timeMs = isByAge ? dueMs : dueMs - retentionMs;
  }
  return { term: -1, timeMs, offsetMs: 0 };
}
