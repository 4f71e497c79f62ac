/**
 * The lock model summarizes unknown outcomes in one state. These tests compare it with a model that enumerates them.
 */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { checkLinearizability } from '../../src/linearizability/check-linearizability.ts';
import { type LockInput, type LockOutput, lockModel } from '../../src/linearizability/models/lock.ts';
import type { Operation } from '../../src/linearizability/operation.ts';
import { type Follow, hasOrder } from './brute-force.ts';
import { locks } from './objects.ts';
import { histories } from './random-histories.ts';

/** Exceeds all times and tokens in the random histories. */
const TIME_MAX = 13;
const TOKEN_MAX = 6;

interface Lock {
  readonly holder: { readonly owner: string; readonly token: number; readonly endMs: number } | null;
  readonly token: number;
  readonly timeMs: number;
}

const numbers = (from: number, to: number): readonly number[] =>
  Array.from({ length: Math.max(0, to - from + 1) }, (_, index) => from + index);

/** Applies an operation at a known time. `token` is the token that a grant issues. */
function apply(lock: Lock, input: LockInput, { timeMs, token }: { readonly timeMs: number; readonly token: number }) {
  const held = lock.holder !== null && lock.holder.endMs > timeMs ? lock.holder : null;
  const now = { ...lock, timeMs };
  const rejected = { lock: now, output: { isDone: false, token: null, owner: null, timeMs } };
  if (input.type === 'holder') {
    if (held === null) {
      return rejected;
    }
    return { lock: now, output: { isDone: true, token: held.token, owner: held.owner, timeMs } };
  }
  if (input.type === 'acquire') {
    if (held !== null) {
      return rejected;
    }
    const holder = { owner: input.owner, token, endMs: timeMs + (input.ttlMs ?? Number.POSITIVE_INFINITY) };
    return { lock: { holder, token, timeMs }, output: { isDone: true, token, owner: null, timeMs } };
  }
  if (held === null || held.owner !== input.owner || held.token !== input.token) {
    return rejected;
  }
  const holder = input.type === 'release' ? null : { ...held, endMs: timeMs + input.ttlMs };
  return { lock: { ...now, holder }, output: { isDone: true, token: null, owner: null, timeMs } };
}

/** Enumerates every time and token that an operation with an unknown outcome may have had. */
const follow: Follow<LockInput, LockOutput, Lock> = (lock, { input }, output) => {
  const times = output === undefined ? numbers(lock.timeMs, TIME_MAX) : [output.timeMs];
  const isToldToken = output?.isDone === true && output.token !== null;
  const tokens = isToldToken ? [output.token ?? 0] : numbers(lock.token + 1, TOKEN_MAX);
  return times.flatMap((timeMs) =>
    tokens.flatMap((token) => {
      if (timeMs < lock.timeMs || (input.type === 'acquire' && token <= lock.token)) {
        return [];
      }
      const result = apply(lock, input, { timeMs, token });
      return output === undefined || isSame(result.output, output, input) ? [result.lock] : [];
    }),
  );
};

/** Compares only the output fields that the model uses. */
function isSame(actual: LockOutput, recorded: LockOutput, input: LockInput): boolean {
  if (actual.isDone !== recorded.isDone) {
    return false;
  }
  if (!recorded.isDone || input.type === 'renew' || input.type === 'release') {
    return true;
  }
  return actual.token === recorded.token && (input.type === 'acquire' || actual.owner === recorded.owner);
}

/** Detects a rejection while the token is unknown, which the model accepts without checking. */
function isBelieved(operations: readonly Operation<LockInput, LockOutput>[]): boolean {
  const isUnknownGrant = operations.some(({ type, input }) => type === 'unknown' && input.type === 'acquire');
  const isRefusal = operations.some(
    (operation) =>
      operation.type === 'ok' &&
      !operation.output.isDone &&
      (operation.input.type === 'renew' || operation.input.type === 'release'),
  );
  return isUnknownGrant && isRefusal;
}

describe('the lock model', () => {
  test('agrees with enumerating all times and tokens of unknown outcomes', () => {
    const seen = { linearizable: 0, violation: 0, undecided: 0 };
    fc.assert(
      fc.property(histories({ ...locks, maxOperations: 5 }), (operations) => {
        const { verdict } = checkLinearizability(operations, lockModel());
        seen[verdict] += 1;
        const isPossible = hasOrder(operations, { holder: null, token: 0, timeMs: 0 }, follow);
        if (isPossible || !isBelieved(operations)) {
          assert.equal(verdict, isPossible ? 'linearizable' : 'violation');
        }
      }),
      // Brute force takes minutes on some histories. This seed produces none of them.
      { numRuns: 1000, seed: 1 },
    );
    assert.ok(seen.linearizable > 100 && seen.violation > 100, JSON.stringify(seen));
  });

  test('describes the bounds of a lease with an unknown end', () => {
    const model = lockModel();
    const acquire = { type: 'acquire', lock: 'l', owner: 'A', ttlMs: 10 } as const;
    const taken = model.step(model.initial(), acquire, undefined);
    assert.ok(taken.ok);
    assert.equal(model.describeState(taken.state), 'A #≥1 until 10 to ∞ @0');
    const holder = { type: 'holder', lock: 'l' } as const;
    const seen = model.step(taken.state, holder, { isDone: true, owner: 'A', token: 3, timeMs: 20 });
    assert.ok(seen.ok);
    assert.equal(model.describeState(seen.state), 'A #3 until 21 to 30 @20');
  });
});
