/** Compares every small case with the naive implementation. The other files of this folder sample larger ones. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeId } from '../../../src/core/ids.ts';
import { majorityValue, majorityVote, quorumValue, quorumVote } from '../../../src/core/quorum.ts';
import { naiveMajorityValue, naiveMajorityVote, naiveQuorumValue, naiveQuorumVote, subsets } from './naive-quorum.ts';

/** Returns every way to give each node one of the values, or none. */
function assignments<T>(ids: readonly NodeId[], values: readonly T[]): Map<NodeId, T>[] {
  let all = [new Map<NodeId, T>()];
  for (const id of ids) {
    all = all.flatMap((partial) => [partial, ...values.map((value) => new Map(partial).set(id, value))]);
  }
  return all;
}

const FIVE = [1, 2, 3, 4, 5];
const FOUR = [1, 2, 3, 4];
const VOTER_SETS = [0, ...FIVE].map((size) => FIVE.slice(0, size));
/** Up to the names of the nodes, these are all joint configs of at most four nodes, including those with empty halves. */
const JOINT_CONFIGS = VOTER_SETS.slice(0, -1).flatMap((first) => subsets(FOUR).map((second) => [first, second]));

test('majorityValue is right for up to five voters with any of four match indexes', () => {
  for (const voters of VOTER_SETS) {
    for (const acked of assignments(voters, [1, 2, 3])) {
      const valueFor = (id: NodeId): number => acked.get(id) ?? 0;
      assert.equal(majorityValue(voters, valueFor), naiveMajorityValue(voters, valueFor), JSON.stringify([...acked]));
    }
  }
});

test('majorityVote is right for up to five voters with any votes, also from other nodes', () => {
  for (const votes of assignments(FIVE, [true, false])) {
    for (const voters of VOTER_SETS) {
      assert.equal(majorityVote(voters, votes), naiveMajorityVote(voters, votes), JSON.stringify([voters, [...votes]]));
    }
  }
});

test('quorumValue is right for every joint config of four nodes with any of three match indexes', () => {
  for (const acked of assignments(FOUR, [1, 2])) {
    const valueFor = (id: NodeId): number => acked.get(id) ?? 0;
    for (const configs of JOINT_CONFIGS) {
      const name = JSON.stringify([configs, [...acked]]);
      assert.equal(quorumValue(configs, valueFor), naiveQuorumValue(configs, valueFor), name);
    }
  }
});

test('quorumVote is right for every joint config of four nodes with any votes', () => {
  for (const votes of assignments(FOUR, [true, false])) {
    for (const configs of JOINT_CONFIGS) {
      assert.equal(quorumVote(configs, votes), naiveQuorumVote(configs, votes), JSON.stringify([configs, [...votes]]));
    }
  }
});
