/**
 * Another Raft implementation kept its match indexes incrementally sorted, and committed on a quorum that did not
 * exist. This implementation recomputes the quorum every time. These tests replay the histories that break such a
 * shortcut.
 */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../../test/support/fast-check.ts';
import { quorumValue } from '../../../src/core/quorum.ts';
import { naiveQuorumValue } from './naive-quorum.ts';

/**
 * A leader's view of acknowledgements in any order, followers that lose their log, and voters that are added or
 * removed.
 */
type Step =
  | { readonly type: 'acknowledge'; readonly id: number; readonly index: number }
  | { readonly type: 'forget'; readonly id: number }
  | { readonly type: 'configure'; readonly configs: number[][] };

const nodeId = fc.integer({ min: 1, max: 7 });
const voterSet = fc.uniqueArray(nodeId, { minLength: 1, maxLength: 5 });
const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 5, arbitrary: fc.record({ type: fc.constant('acknowledge'), id: nodeId, index: fc.nat(20) }) },
  { weight: 1, arbitrary: fc.record({ type: fc.constant('forget'), id: nodeId }) },
  {
    weight: 1,
    arbitrary: fc.record({
      type: fc.constant('configure'),
      configs: fc.array(voterSet, { minLength: 1, maxLength: 2 }),
    }),
  },
);

describe('no commit on a false quorum', () => {
  test('commits at the third of five acknowledgements, for any voters in any order', () => {
    const voters = [1, 2, 3, 4, 5];
    let orders = 0;
    for (const first of voters) {
      for (const second of voters.filter((id) => id !== first)) {
        for (const third of voters.filter((id) => id !== first && id !== second)) {
          const acked = new Map<number, number>();
          const commits: number[] = [];
          for (const id of [first, second, third]) {
            acked.set(id, 9);
            commits.push(quorumValue([voters], (voter) => acked.get(voter) ?? 0));
          }
          assert.deepEqual(commits, [0, 0, 9]);
          orders += 1;
        }
      }
    }
    assert.equal(orders, 60);
  });

  test('commits nothing when one of five voters repeatedly overtakes the others', () => {
    const acked = new Map([
      [1, 10],
      [2, 3],
      [3, 2],
      [4, 1],
      [5, 0],
    ]);
    for (let index = 1; index <= 12; index += 1) {
      acked.set(5, index);
      const value = quorumValue([[1, 2, 3, 4, 5]], (id) => acked.get(id) ?? 0);
      assert.equal(value, index < 2 ? 2 : Math.min(index, 3));
    }
  });

  test('counts only the remaining voters, with their current match indexes, after the voter set shrinks', () => {
    const acked = { 1: 3, 2: 4, 3: 9, 4: 9, 5: 9 };
    const commitOf = (...configs: number[][]): number => quorumValue(configs, (id) => acked[id as keyof typeof acked]);
    assert.equal(commitOf([1, 2, 3, 4, 5]), 9);
    assert.equal(commitOf([1, 2, 3, 4, 5], [1, 2, 3, 4]), 4);
    assert.equal(commitOf([1, 2, 3, 4]), 4);
    assert.equal(commitOf([1, 2, 3, 4], [1, 2]), 3);
    assert.equal(commitOf([1, 2]), 3);
    assert.equal(commitOf([1]), 3);
  });

  test('matches the definition of the commit index after every step of any history', async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
        const acked = new Map<number, number>();
        const valueFor = (id: number): number => acked.get(id) ?? 0;
        let configs = [[1, 2, 3, 4, 5]];
        for (const next of steps) {
          if (next.type === 'acknowledge') {
            acked.set(next.id, next.index);
          } else if (next.type === 'forget') {
            acked.delete(next.id);
          } else {
            configs = next.configs;
          }
          assert.equal(quorumValue(configs, valueFor), naiveQuorumValue(configs, valueFor));
        }
      }),
    );
  });
});
