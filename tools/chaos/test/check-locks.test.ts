import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Operation } from 'zlayer-consensus-testing/linearizability';
import { checkLocks, type LockInput, seenIn, seenWrites, textOf } from '../locks/lock-history.ts';

type LockOperation = Operation<LockInput, null>;

/** Returns a successful operation with the given start and end times. */
function done(process: string, [callAt, returnAt]: readonly [number, number], input: LockInput): LockOperation {
  return { type: 'ok', process, callAt, returnAt, input, output: null };
}

const first = done('c1 lock', [1, 10], { type: 'hold', token: 5 });
const second = done('c2 lock', [11, 20], { type: 'hold', token: 8 });

describe('checkLocks', () => {
  test('accepts successive holders and their writes', () => {
    const writes = [
      done('c1', [2, 3], { type: 'write', token: 5 }),
      // Issued while the lock was held, but acknowledged after the release.
      done('c1', [9, 12], { type: 'write', token: 5 }),
      done('c2', [13, 14], { type: 'write', token: 8 }),
      { type: 'failed', process: 'c1', callAt: 15, returnAt: 16, input: { type: 'write', token: 5 } },
    ] as const;
    assert.deepEqual(checkLocks([first, second, ...writes]), []);
  });

  test('detects overlapping holders, including one that never learns that it lost the lock', () => {
    const early = done('c2 lock', [9, 20], { type: 'hold', token: 8 });
    assert.match(
      checkLocks([first, early]).join(),
      /c2 lock acquired the lock with token 8 while c1 lock held it \(5\)/,
    );
    const endless: LockOperation = { type: 'unknown', process: 'c1 lock', callAt: 1, input: first.input };
    assert.equal(checkLocks([endless, second]).length, 1);
  });

  test('detects a token that does not increase', () => {
    const again = done('c2 lock', [11, 20], { type: 'hold', token: 5 });
    assert.match(checkLocks([first, again]).join(), /granted with token 5 after token 5/);
  });

  test('detects a write with a stale token, and writes that are applied out of token order', () => {
    const late = done('c1', [12, 13], { type: 'write', token: 5 });
    assert.match(
      checkLocks([first, second, late]).join(),
      /a write with token 5 was accepted after token 8 was granted/,
    );
    const seen = [textOf(1, 8), textOf(0, 5)].map((text, index) => done('watch', [index, index + 0.5], seenIn(text)));
    assert.match(checkLocks(seen).join(), /token 5 was applied after token 8/);
    assert.deepEqual(
      [...seenWrites(seen.map(({ input }) => input))],
      [
        [1, 1],
        [0, 1],
      ],
    );
  });
});
