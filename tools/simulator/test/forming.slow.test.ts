/** Tests that no fault during bootstrapping creates a second cluster. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type FormingResult, runForming } from './forming-run.ts';

const SIZES = [2, 3, 3, 5] as const;
const SEEDS = 24;

/**
 * A node that lost its disk after writing its first entry bootstraps again. Two clusters then have an entry 0:1, but
 * neither has a majority.
 */
const SECOND_ATTEMPT = /has another entry at 0:1$/;

async function runAll(isWiped: boolean, judge: (result: FormingResult, nodes: number) => void): Promise<void> {
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const nodes = SIZES[seed % SIZES.length] ?? 3;
    const result = await runForming({ seed, nodes, isWiped });
    try {
      judge(result, nodes);
    } catch (error) {
      throw new Error(`runForming({ seed: ${seed}, nodes: ${nodes}, isWiped: ${isWiped} })`, { cause: error });
    }
  }
}

describe('nodes that all call bootstrapIfNeeded', () => {
  test('form one cluster despite crashes, lost and delayed messages, and an initially wrong peer list', async () => {
    await runAll(false, ({ problem, clusters, ends, voters }, nodes) => {
      assert.equal(problem, null);
      assert.equal(clusters.size, 1);
      assert.equal(voters.length, nodes);
      assert.deepEqual(new Set(ends.values()), new Set(['served']));
    });
  });

  test('never form two clusters when one node loses its disk at any moment', async () => {
    let formed = 0;
    await runAll(true, ({ problem, clusters, ends, wiped }) => {
      if (problem !== null) {
        assert.match(problem, SECOND_ATTEMPT);
      }
      assert.ok(clusters.size <= 1);
      formed += clusters.size;
      for (const [id, end] of clusters.size === 0 ? [] : ends) {
        assert.ok(end === 'served' || (id === wiped && end === 'IDENTITY'), `node ${id}: ${end}`);
      }
    });
    // With two nodes, the remaining one may have no majority.
    assert.ok(formed > 0.9 * SEEDS, `only ${formed} clusters were formed`);
  });
});
