import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { KeptAnswers } from '../../src/apply/cached-responses.ts';

test('the answers of a session are kept as a map would, while its numbers move on', () => {
  const random = new SeededRandom(1);
  const answers = new KeptAnswers(0);
  const expected = new Map<number, number>();
  let newest = 0;
  for (let round = 0; round < 3000; round += 1) {
    const from = answers.acknowledgedUpTo;
    if (random.chance(0.2)) {
      const dropped: (readonly [number, unknown])[] = [];
      const upTo = random.integer(from, newest);
      answers.answerUpTo(upTo, (number, answer) => dropped.push([number, answer]));
      const gone = [...expected].filter(([number]) => number <= upTo).sort(([a], [b]) => a - b);
      assert.deepEqual(dropped, gone);
      gone.map(([number]) => expected.delete(number));
    } else {
      // Now and then far ahead, as when many are under way; and some come late.
      const number = random.integer(from + 1, from + (random.chance(0.01) ? 4096 : 40));
      answers.set(number, round);
      expected.set(number, round);
      newest = Math.max(newest, number);
    }
    assert.equal(answers.newest, newest);
    for (const number of [from, from + 1, newest, newest + 1, from + random.below(5000)]) {
      assert.deepEqual([answers.has(number), answers.get(number)], [expected.has(number), expected.get(number)]);
    }
  }
  assert.deepEqual(
    [...answers.copy()],
    [...expected].sort(([a], [b]) => a - b),
  );
});
