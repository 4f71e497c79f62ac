/** In a joint configuration, every decision needs a majority of the old voters and one of the new voters (§6). */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { ELECTION_MIN_MS, effectsOf, nodesOf } from '../../support/core-kit.ts';
import { SoloCore } from '../../support/solo-core.ts';

/** Entry 2 is a write, and entry 3 begins the change from voters 1, 2, 3 to 1, 4, 5. Neither is committed. */
function jointLeader(): SoloCore {
  const node = new SoloCore({ voters: [1, 2, 3], learners: [4, 5] }, { leaseReads: true });
  node.becomeSettledLeader();
  node.propose('a');
  node.step({
    type: 'change-membership',
    id: 1,
    change: { type: 'replace-all-voters', ids: [1, 4, 5] },
    retain: false,
  });
  return node;
}

for (const { half, first, second } of [
  { half: 'old', first: 2, second: 4 },
  { half: 'new', first: 4, second: 2 },
]) {
  describe(`a majority of only the ${half} voters`, () => {
    test('confirms no read', () => {
      const node = jointLeader();
      node.step({ type: 'read', id: 1, policy: 'read-index' });
      assert.equal(effectsOf(node.beat(first), 'read-granted').length, 0);
      assert.equal(effectsOf(node.beat(second), 'read-granted').length, 1);
    });

    test("confirms no follower's read", () => {
      const effects = jointLeader().step({ type: 'read', id: 1, policy: 'read-index', requestedBy: first });
      assert.deepEqual(effectsOf(effects, 'read-granted'), []);
    });

    test('grants no lease', () => {
      const node = jointLeader();
      node.tickAt(ELECTION_MIN_MS);
      node.beat(first);
      assert.ok(node.core.leaseUntilMs() <= node.nowMs);
      node.beat(second);
      assert.ok(node.core.leaseUntilMs() > node.nowMs);
    });
  });
}

test('a leader leaves the joint configuration only when that entry is committed', () => {
  const node = jointLeader();
  const voterSetsAfter = (index: number): number => {
    node.acknowledge(2, index);
    node.acknowledge(4, index);
    assert.equal(node.core.commitIndex, index);
    return node.core.state.membership.effective.membership.configs.length;
  };
  assert.deepEqual([voterSetsAfter(2), voterSetsAfter(3)], [2, 1]);
});

describe('a change that needs a responsive majority', () => {
  const request = { type: 'change-membership', id: 1, retain: false, needsMajority: true } as const;

  test('waits for responses that were sent after the request', () => {
    const node = new SoloCore({ voters: [1, 2, 3] });
    node.becomeSettledLeader();
    node.step({ ...request, change: { type: 'replace-all-voters', ids: [1, 2] } });
    assert.equal(node.core.lastIndex, 1);
    node.beat(2);
    assert.equal(node.core.lastIndex, 2);
  });

  test('counts a voter that is not a member yet', () => {
    const node = new SoloCore({ voters: [1] });
    node.becomeSettledLeader();
    node.step({ ...request, change: { type: 'add-voters', nodes: nodesOf([2]) } });
    assert.deepEqual(node.core.state.membership.effective.membership.configs, [[1], [1, 2]]);
  });
});
