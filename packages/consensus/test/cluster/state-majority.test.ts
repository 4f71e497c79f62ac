import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { StateChecksum } from '../../src/base/ports/state-machine.ts';
import { findMajority } from '../../src/cluster/state-majority.ts';
import { logId, type NodeId } from '../../src/core/ids.ts';
import { membershipOf } from '../support/core-kit.ts';

const AT = logId(2, 100);

interface Case {
  readonly voters: readonly NodeId[] | readonly (readonly NodeId[])[];
  readonly learners?: readonly NodeId[];
  readonly states: Readonly<Record<NodeId, string>>;
}

function compare({ voters, learners, states }: Case) {
  const known = new Map<NodeId, StateChecksum>();
  for (const [id, value] of Object.entries(states)) {
    known.set(Number(id), { at: value === 'later' ? logId(2, 200) : AT, method: value === 'new' ? 'b' : 'a', value });
  }
  const { majority, differing } = findMajority(known, AT, membershipOf(voters, learners));
  return { majority: majority?.value ?? null, differing: [...differing.keys()] };
}

const CASES: Readonly<Record<string, readonly [Case, string | null, readonly NodeId[]]>> = {
  'the value that two of three voters share': [
    { voters: [1, 2, 3], states: { 1: 'x', 2: 'x', 3: 'y' } },
    'x',
    [1, 2, 3],
  ],
  'the value that all compared voters share': [{ voters: [1, 2, 3], states: { 1: 'x', 2: 'x' } }, 'x', []],
  'no majority if two voters differ': [{ voters: [1, 2], states: { 1: 'x', 2: 'y' } }, null, [1, 2]],
  'no majority from a single checksum': [{ voters: [1], states: { 1: 'x' } }, null, []],
  'no majority if the only voter and a learner differ': [
    { voters: [1], learners: [2], states: { 1: 'x', 2: 'y' } },
    null,
    [1, 2],
  ],
  'no majority of learners against the only voter': [
    { voters: [1], learners: [2, 3], states: { 1: 'x', 2: 'y', 3: 'y' } },
    null,
    [1, 2, 3],
  ],
  'the value of the voters if a learner differs': [
    { voters: [1, 2], learners: [3], states: { 1: 'x', 2: 'x', 3: 'y' } },
    'x',
    [1, 2, 3],
  ],
  'no majority unless both joint configurations agree': [
    {
      voters: [
        [1, 2, 3],
        [3, 4, 5],
      ],
      states: { 1: 'x', 2: 'x', 3: 'x' },
    },
    null,
    [],
  ],
  'no majority that depends on a non-member': [{ voters: [1, 2], states: { 1: 'x', 7: 'x' } }, null, []],
  'a majority only among checksums of the same method': [
    { voters: [1, 2, 3], states: { 1: 'x', 2: 'x', 3: 'new' } },
    'x',
    [],
  ],
  'a majority only among checksums at the same entry': [
    { voters: [1, 2, 3], states: { 1: 'x', 2: 'x', 3: 'later' } },
    'x',
    [],
  ],
};

for (const [name, [given, majority, differing]] of Object.entries(CASES)) {
  test(`finds ${name}`, () => {
    assert.deepEqual(compare(given), { majority, differing });
  });
}
