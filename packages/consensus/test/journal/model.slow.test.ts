// Runs random commands and queries on a state with a journal, and on a plain model, which a copy rolls back.
// JOURNAL_SEEDS sets the number of seeds.
// biome-ignore-all lint/suspicious/noExplicitAny: the commands work on values of every shape
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { types } from 'node:util';
import { TEST_SEED } from '../../../../test/support/random.ts';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { Journal } from '../../src/journal/journal.ts';
import { initialState, isLeaf, isObject, RandomCommand, signature } from './random-commands.ts';

const SEEDS = Number(process.env['JOURNAL_SEEDS'] ?? 100);
const ENDINGS = ['succeeds', 'succeeds', 'succeeds', 'rejects', 'throws', 'bypasses', 'is a query'] as const;
const THROWN = new Error('the command fails');

/** `structuredClone`, followed by the freezing and sealing that it drops. */
function copyOfModel(model: any): any {
  const copy = structuredClone(model);
  const pairs = new Map<any, any>([[model, copy]]);
  const members = (value: any): unknown[] =>
    value instanceof Map || value instanceof Set ? [...value.entries()].flat() : Object.values(value);
  for (const [from, to] of pairs) {
    const copied = members(to);
    for (const [at, member] of members(from).entries()) {
      if (isObject(member) && !isLeaf(member) && !pairs.has(member)) {
        pairs.set(member, copied[at]);
      }
    }
    if (!Object.isExtensible(from)) {
      (Object.isFrozen(from) ? Object.freeze : Object.seal)(to);
    }
  }
  return copy;
}

/** Returns false if a query was refused. */
function runOn(journal: Journal, state: object, command: RandomCommand, ending: (typeof ENDINGS)[number]): boolean {
  const run = (view: object) => {
    command.run(view, ending === 'is a query' ? 6 : 30);
    if (ending === 'throws') {
      throw THROWN;
    }
  };
  try {
    if (ending === 'is a query') {
      journal.read(state, run);
    } else if (ending === 'bypasses') {
      journal.bypass(state, run);
    } else {
      journal.attempt(state, run, () => ending === 'rejects');
    }
  } catch (error) {
    const isRefusedQuery = ending === 'is a query' && /a query tried to change the state/.test(String(error));
    assert.ok(error === THROWN || isRefusedQuery, error as Error);
    return !isRefusedQuery;
  }
  return true;
}

function followModel(seed: number): void {
  const random = new SeededRandom(seed);
  const mayFreeze = seed % 2 === 0;
  const state = initialState();
  let model = initialState();
  const journal = new Journal(assert.fail);
  for (let number = 0; number < 40; number += 1) {
    const ending = random.pick(ENDINGS);
    const where = `seed ${seed}, command ${number}, which ${ending}`;
    const [actual, expected] = [0, 1].map(() => new RandomCommand(seed * 1000 + number, mayFreeze));
    assert.ok(actual && expected);
    const isKept = ending === 'succeeds' || ending === 'bypasses';
    const saved = copyOfModel(model);
    expected.run(model, ending === 'is a query' ? 6 : 30);
    model = isKept ? model : saved;
    const hasRun = runOn(journal, state, actual, ending);
    if (hasRun) {
      assert.deepEqual(actual.seen, expected.seen, where);
    }
    const description = signature(state, (object) => assert.ok(!types.isProxy(object), `${where}: a proxy is stored`));
    assert.equal(description, signature(model), where);
    if (description.length > 20_000) {
      break;
    }
  }
}

test('a state with a journal follows its model', () => {
  for (let count = 0; count < SEEDS; count += 1) {
    followModel((TEST_SEED - 1) * SEEDS + count + 1);
  }
});
