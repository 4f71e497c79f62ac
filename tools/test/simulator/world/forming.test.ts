/** Whatever happens while a cluster forms, there is never a second one. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type FormingResult, runForming } from './forming-run.ts';

const SIZES = [2, 3, 3, 5] as const;
const SEEDS = 24;

/**
 * A founder that lost its disk after it wrote its first entry, and formed once more: two clusters have an entry 0:1, of
 * which neither has a majority.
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
  test('form one cluster of all, whoever is killed, whatever is lost, late or configured wrongly at first', async () => {
    await runAll(false, ({ problem, clusters, ends, voters }, nodes) => {
      assert.equal(problem, null);
      assert.equal(clusters.size, 1);
      assert.equal(voters.length, nodes);
      assert.deepEqual(new Set(ends.values()), new Set(['served']));
    });
  });

  test('never form two, when one loses its disk at any moment of it', async () => {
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
    // Of two nodes the one that is left may have no majority.
    assert.ok(formed > 0.9 * SEEDS, `only ${formed} clusters were formed`);
  });
});
