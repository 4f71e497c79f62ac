/** What the page says about the removal of a member. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describeRemoval } from '../src/removal.ts';
import { type Member, updateOf } from './updates.ts';

const DOWN: Member = { health: 'unreachable' };

/** The last member is the one to remove. */
const CASES: readonly (readonly [string, readonly Member[], RegExp])[] = [
  ['healthy voters', [{}, {}, {}, {}], /^That leaves 3 voters, of which 1 may fail\./],
  ['the voter that is down', [{}, {}, {}, DOWN], /^That leaves 3 voters, of which 1 may fail\./],
  ['another voter that is down', [DOWN, {}, {}, {}], /3 voters, but node 1 is down, so no further voter may fail\./],
  ['a voter to spare', [DOWN, {}, {}, {}, {}, {}], /5 voters, but node 1 is down, so only 1 more may fail\./],
  ['a lost majority', [DOWN, DOWN, {}, {}, {}], /nodes 1 and 2 are down\. They would have no quorum, .* refuse\./],
  ['a drained voter', [{}, { isDrained: true }, {}, {}], /node 2 is behind, drained or diverged, so no further/],
  ['a fenced voter', [{}, { verdict: 'fenced' }, {}, {}], /node 2 is .*, so no further/],
  ['a lagging voter', [{}, { health: 'lagging' }, {}, {}], /node 2 is .*, so no further/],
  ['a learner that is down', [{ ...DOWN, role: 'learner' }, {}, {}, {}, {}], /3 voters, of which 1 may fail\./],
  ['a learner to remove', [{}, {}, DOWN, { role: 'learner' }], /^The voters stay the same\./],
];

for (const [name, members, expected] of CASES) {
  test(`the consequence of a removal takes account of ${name}`, () => {
    const { status } = updateOf(members).leader ?? assert.fail();
    assert.match(describeRemoval(status.members.at(-1) ?? assert.fail(), status), expected);
  });
}
