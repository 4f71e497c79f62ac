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
  /** Sets a timer whose command throws, and emits one effect whose `onResult` throws, and one whose `onDead` does. */
  readonly failingTimer: { readonly afterMs: number } | { readonly everyMs: number } | null;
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
  /** Their random values were not derived from the cluster's secret. */
  readonly predictable?: readonly number[];
  /** Once for each dead letter of a command. */
  readonly letters?: readonly number[];
  /** The indexes of declared tables that differ from their table. */
  readonly misindexed?: readonly string[];
}

/** The position of the new cluster version among the writes. A few of them may be on either side. */
export interface Activation {
  /** The writes that were acknowledged before it. */
  readonly earlierIds: readonly number[];
  /** The first write that began after it. */
  readonly firstId: number;
}

/** This write's failing timer recurs, so the previous release sets it, and it fails in both cluster versions. */
const RECURRING_ID = 3;

/** The input of the command that overflows the stack, which `Audit` lists like one that throws. No write has this ID. */
export const OVERFLOW_ID = -1;

/** The divisors have no common factor with the ten by which a host chooses the group. */
export function writeOf(id: number): Write {
  const when = id === RECURRING_ID ? { everyMs: 1000 } : { afterMs: 1 };
  return {
    id,
    isKeyed: id % 3 === 0,
    throwsFirst: id % 7 === 1,
    timerMs: id % 7 === 2 ? 1 + (id % 4) * 1000 : null,
    failingTimer: id % 21 === RECURRING_ID ? when : null,
  };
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

/**
 * @param ids The writes that were acknowledged.
 * @param activation `null` while the old cluster version is active.
 */
export function checkAudit(source: string, audit: Audit, ids: readonly number[], activation: Activation | null): void {
  const expect = (problem: string, wrong: readonly unknown[]): void =>
    assert.deepEqual(wrong, [], `${source}: ${problem}: ${wrong.slice(0, 20)}`);
  const { kept = [], fired, results, leased, predictable, letters, misindexed = [] } = audit;
  const timers = withTimer(ids);
  const laterIds = activation === null ? [] : ids.filter((id) => id >= activation.firstId);
  expect('commands that threw were not rolled back', kept);
  expect('indexes differ from their tables', misindexed);
  if (predictable !== undefined) {
    expect('random values changed before the activation', notFound(activation?.earlierIds ?? ids, predictable));
    expect('random values lack the secret', notFound(laterIds, predictable, 0));
  }
  if (letters !== undefined && activation === null) {
    expect('failed commands were kept before the activation', letters);
  } else if (letters !== undefined) {
    const failing = laterIds.filter((id) => writeOf(id).failingTimer !== null);
    expect('failed commands lack their three dead letters', notFound(failing, letters, 3));
    expect('the recurring timer lacks its dead letter', notFound([RECURRING_ID], letters));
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
