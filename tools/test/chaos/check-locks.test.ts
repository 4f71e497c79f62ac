import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Operation } from 'zlayer-consensus-testing';
import { checkLocks } from '../../chaos/locks/check-locks.ts';
import { type LockInput, seenIn, seenWrites, textOf } from '../../chaos/locks/lock-operation.ts';

type LockOperation = Operation<LockInput, null>;

/** Done from one time to another. */
function done(process: string, [callAt, returnAt]: readonly [number, number], input: LockInput): LockOperation {
  return { type: 'ok', process, callAt, returnAt, input, output: null };
}

const first = done('c1 lock', [1, 10], { type: 'hold', token: 5 });
const second = done('c2 lock', [11, 20], { type: 'hold', token: 8 });

describe('the check of a lock', () => {
  test('passes holders one after the other, and what they wrote meanwhile', () => {
    const writes = [
      done('c1', [2, 3], { type: 'write', token: 5 }),
      // Asked for in time, and answered late.
      done('c1', [9, 12], { type: 'write', token: 5 }),
      done('c2', [13, 14], { type: 'write', token: 8 }),
      { type: 'failed', process: 'c1', callAt: 15, returnAt: 16, input: { type: 'write', token: 5 } },
    ] as const;
    assert.deepEqual(checkLocks([first, second, ...writes]), []);
  });

  test('finds two that hold it at once, also when the first never learnt that it was lost', () => {
    const early = done('c2 lock', [9, 20], { type: 'hold', token: 8 });
    assert.match(checkLocks([first, early]).join(), /c2 lock got the lock with token 8 while c1 lock had it \(5\)/);
    const endless: LockOperation = { type: 'unknown', process: 'c1 lock', callAt: 1, input: first.input };
    assert.equal(checkLocks([endless, second]).length, 1);
  });

  test('finds a token that is not greater than the one before', () => {
    const again = done('c2 lock', [11, 20], { type: 'hold', token: 5 });
    assert.match(checkLocks([first, again]).join(), /given with token 5 after 5/);
  });

  test('finds a write of one whose lock somebody else has, and one that is out of order', () => {
    const late = done('c1', [12, 13], { type: 'write', token: 5 });
    assert.match(checkLocks([first, second, late]).join(), /a write with token 5 was taken when the lock had token 8/);
    const seen = [textOf(1, 8), textOf(0, 5)].map((text, index) => done('watch', [index, index + 0.5], seenIn(text)));
    assert.match(checkLocks(seen).join(), /token 5 came after one with 8/);
    assert.deepEqual(
      [...seenWrites(seen.map(({ input }) => input))],
      [
        [1, 1],
        [0, 1],
      ],
    );
  });
});
