import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../../test/support/fast-check.ts';
import { logId } from '../../../src/core/ids.ts';
import { NO_MEMBERSHIP, type StoredMembership } from '../../../src/core/membership/membership.ts';
import { MembershipState } from '../../../src/core/membership/membership-state.ts';
import { membership } from './memberships.ts';

function stored(index: number, term = 1): StoredMembership {
  return { logId: logId(term, index), membership: membership([[index]]) };
}

describe('MembershipState', () => {
  test('has no membership on a new node', () => {
    const state = new MembershipState(NO_MEMBERSHIP, []);
    assert.equal(state.committed, NO_MEMBERSHIP);
    assert.equal(state.effective, NO_MEMBERSHIP);
  });

  test('makes a membership effective when it is appended, before it is committed', () => {
    const state = new MembershipState(stored(1), []);
    state.append(stored(4));
    assert.deepEqual(state.effective, stored(4));
    assert.deepEqual(state.committed, stored(1));
    assert.equal(state.commitTo(3), false);
    assert.deepEqual(state.committed, stored(1));
    assert.equal(state.commitTo(4), true);
    assert.deepEqual(state.committed, stored(4));
    assert.equal(state.commitTo(9), false);
  });

  test('uses the newest membership when several are committed at once', () => {
    const state = new MembershipState(stored(1), [stored(4), stored(6), stored(9)]);
    assert.equal(state.commitTo(7), true);
    assert.deepEqual(state.committed, stored(6));
    assert.deepEqual(state.effective, stored(9));
  });

  test('restores the previous membership on truncation', () => {
    const state = new MembershipState(stored(1), [stored(4), stored(6)]);
    assert.equal(state.truncateFrom(7), false);
    assert.equal(state.truncateFrom(6), true);
    assert.deepEqual(state.effective, stored(4));
    assert.equal(state.truncateFrom(2), true);
    assert.deepEqual(state.effective, stored(1));
    state.append(stored(3, 2));
    assert.deepEqual(state.effective, stored(3, 2));
  });

  test("keeps only the snapshot's membership when a snapshot replaces the log", () => {
    const state = new MembershipState(stored(1), [stored(4), stored(6)]);
    state.resetTo(stored(5));
    assert.deepEqual(state.committed, stored(5));
    assert.deepEqual(state.effective, stored(5));
    assert.equal(state.commitTo(9), false);
  });

  test('throws for a membership that is not newer, and for truncating a committed one', () => {
    const state = new MembershipState(stored(3), [stored(5)]);
    assert.throws(() => state.append(stored(5)), RangeError);
    assert.throws(() => state.append(stored(4)), RangeError);
    assert.throws(() => state.truncateFrom(3), RangeError);
    assert.throws(() => new MembershipState(stored(3), [stored(6), stored(5)]), RangeError);
    assert.throws(() => new MembershipState(stored(3), [stored(3)]), RangeError);
    assert.deepEqual(state.effective, stored(5));
  });

  test('does not retain the array passed to its constructor', () => {
    const uncommitted = [stored(4)];
    const state = new MembershipState(stored(1), uncommitted);
    state.commitTo(4);
    state.append(stored(5));
    assert.deepEqual(uncommitted, [stored(4)]);
  });

  test('matches a list model after any sequence of operations', async () => {
    const operation = fc.record({
      type: fc.constantFrom('append', 'append', 'truncate', 'commit', 'reset'),
      amount: fc.integer({ min: 1, max: 6 }),
    });
    await fc.assert(
      fc.property(fc.array(operation, { maxLength: 30 }), (operations) => {
        const state = new MembershipState(stored(1), []);
        // The model: all memberships in log order, and the commit index.
        let all = [stored(1)];
        let commitIndex = 1;
        const newest = (upTo: number): StoredMembership | undefined =>
          all.findLast(({ logId: { index } }) => index <= upTo);
        for (const { type, amount } of operations) {
          const before = { committed: newest(commitIndex), effective: all.at(-1) };
          if (type === 'append') {
            const added = stored((all.at(-1)?.logId.index ?? 0) + amount);
            all.push(added);
            state.append(added);
          } else if (type === 'truncate') {
            const from = commitIndex + amount;
            all = all.filter(({ logId: { index } }) => index < from);
            assert.equal(state.truncateFrom(from), before.effective !== all.at(-1));
          } else if (type === 'commit') {
            commitIndex += amount;
            assert.equal(state.commitTo(commitIndex), before.committed !== newest(commitIndex));
          } else {
            commitIndex += amount;
            all = [stored(commitIndex, 2)];
            state.resetTo(stored(commitIndex, 2));
          }
          // Entries are never appended at or below the commit index.
          commitIndex = Math.min(commitIndex, all.at(-1)?.logId.index ?? 0);
          assert.deepEqual(state.committed, newest(commitIndex));
          assert.deepEqual(state.effective, all.at(-1));
        }
      }),
    );
  });
});
