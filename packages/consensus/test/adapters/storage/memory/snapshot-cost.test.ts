/** The work and the memory that a snapshot needs for the objects of a state. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { StateCopy } from '../../../../src/adapters/storage/memory/copy-on-write.ts';
import { inspect } from '../../../../src/data/state-containers.ts';
import { open, take } from './mem-state-support.ts';

function objectOf(size: number): Record<string, number> {
  return Object.fromEntries(Array.from({ length: size }, (_, at) => [`name ${at}`, at]));
}

function copyOf(value: object): StateCopy {
  const copy = new StateCopy(value, { hold: assert.fail, bypassObstacle: null, onReleased: assert.fail });
  copy.save(value);
  return copy;
}

test('a snapshot lists the names of a large object once', async (t) => {
  // The members of a large Map are not copied when the snapshot starts.
  const initialState = () => new Map(Array.from({ length: 64 }, (_, id) => [id, objectOf(id === 0 ? 5000 : 0)]));
  const machine = await open({ initialState, apply: () => null });
  const listings = [t.mock.method(Object, 'keys'), t.mock.method(Object, 'getOwnPropertyNames')];
  await take(machine);
  const lengths = listings.flatMap(({ mock }) => mock.calls.map(({ result }) => result?.length));
  assert.equal(lengths.filter((length) => length === 5000).length, 1);
});

test('the copy of a small object or an array stores no description', () => {
  for (const value of [objectOf(64), [1, 2]]) {
    const copy = copyOf(value);
    assert.notEqual(copy.get(value), copy.get(value));
  }
});

test('a copy is described like its original', () => {
  const values = [
    objectOf(0),
    objectOf(64),
    objectOf(65),
    { inspected: 1 },
    Object.assign(Object.create(null), objectOf(1)),
    Object.preventExtensions(objectOf(1)),
    Object.seal([1]),
    Object.freeze(objectOf(1)),
    Object.assign([], { 2: 1 }),
    Object.assign([], { extra: 1 }),
    new Date(1),
  ];
  for (const value of values) {
    assert.deepEqual(copyOf(value).get(value), inspect(value));
  }
});
