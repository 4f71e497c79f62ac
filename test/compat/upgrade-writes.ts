/** What the writes of the upgrade test do besides storing their ID, and the checks of that. */
import assert from 'node:assert/strict';

/** The argument of a node's method `write`. A product ignores what it lacks. */
export interface Write {
  readonly id: number;
  /** Has an idempotency key. */
  readonly isKeyed: boolean;
  /** First calls a command that changes the state and then throws. */
  readonly throwsFirst: boolean;
  /** Sets a timer that emits an effect, or stores a second key with a lease. */
  readonly timerMs: number | null;
}

/** The result of a node's method `audit`: IDs of writes, from its own replica. A product omits what it lacks. */
export interface Audit {
  /** The state has the change of their command that threw. */
  readonly kept?: readonly number[];
  /** This process has run their command that throws. */
  readonly thrown?: readonly number[];
  /** Once for each time that their timer has fired, and that the result of their effect was recorded. */
  readonly fired?: readonly number[];
  readonly results?: readonly number[];
  /** Their key with a lease still exists. */
  readonly leased?: readonly number[];
}

/** The input of the command that overflows the stack, which `Audit` lists like one that throws. No write has this ID. */
export const OVERFLOW_ID = -1;

/** The divisors have no common factor with the ten by which a host chooses the group. */
export function writeOf(id: number): Write {
  return { id, isKeyed: id % 3 === 0, throwsFirst: id % 7 === 1, timerMs: id % 7 === 2 ? 1 + (id % 4) * 1000 : null };
}

export function throwing(ids: readonly number[]): number[] {
  return ids.filter((id) => writeOf(id).throwsFirst);
}

export function withTimer(ids: readonly number[]): number[] {
  return ids.filter((id) => writeOf(id).timerMs !== null);
}

/** Returns those of `ids` that are not in `found` exactly `count` times. */
export function notFound(ids: readonly number[], found: readonly number[], count = 1): number[] {
  const byId = Map.groupBy(found, (id) => id);
  return ids.filter((id) => (byId.get(id)?.length ?? 0) !== count);
}

/** @param ids The writes that were acknowledged. */
export function checkAudit(source: string, audit: Audit, ids: readonly number[]): void {
  const expect = (problem: string, wrong: readonly number[]): void =>
    assert.deepEqual(wrong, [], `${source}: ${problem}`);
  const { kept, fired, results, leased } = audit;
  const timers = withTimer(ids);
  if (kept !== undefined) {
    expect('commands that threw were not rolled back', notFound([...throwing(ids), OVERFLOW_ID], kept, 0));
  }
  if (fired !== undefined && results !== undefined) {
    expect('timers did not fire once', notFound(timers, fired));
    expect('effects do not have one result', notFound(timers, results));
  }
  if (leased !== undefined) {
    expect('leases have not expired', notFound(timers, leased, 0));
  }
}

/**
 * Checks that the effect of each write has run, always with one key that no other effect has.
 * @param lines One `ID KEY` for each attempt.
 * @returns The number of repeated attempts.
 */
export function checkEffects(lines: readonly string[], ids: readonly number[]): number {
  const effects = [...new Set(lines)].map((line) => line.split(' '));
  const ran = effects.map(([id]) => Number(id));
  assert.deepEqual(notFound(withTimer(ids), ran), [], 'effects did not run with one key');
  assert.equal(new Set(effects.map(([, key]) => key)).size, effects.length, 'effects share a key');
  return lines.length - effects.length;
}
