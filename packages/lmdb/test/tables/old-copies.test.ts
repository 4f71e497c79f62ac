/** Which values the check of old copies covers. Its refusals are results of entries, so they must never change. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { table } from '../../src/index.ts';
import { openInline } from './inline.ts';

const KEY = { id: 1 };

/** Returns a function that stores a value, looks its row up twice, and then updates the row with each change. */
async function start(t: TestContext) {
  const { inCommand } = await openInline(t, { t: table<{ id: number; value: unknown }>().key('id') });
  return async (value: unknown, ...changes: ((row) => unknown)[]): Promise<unknown> => {
    await inCommand((db) => [db.t.delete(KEY), db.t.insert({ ...KEY, value })]);
    const [changed] = await inCommand((db) => {
      db.t.get(KEY);
      db.t.get(KEY);
      for (const change of changes) {
        db.t.update(KEY, (row) => void change(row));
      }
      return [db.t.get(KEY)?.value];
    });
    return changed;
  };
}

const assign = (value: unknown) => (row) => Object.assign(row, { value });
const assignIn = (name: string | number, member: unknown) => (row) => Object.assign(row.value, { [name]: member });

test('a number or a bigint cannot be assigned twice, in the row or in a nested object', async (t) => {
  const change = await start(t);
  for (const [stored, first, second] of [
    [1, 2, 3],
    [1n, 2n, 3n],
    [1, 2n, 3],
  ]) {
    await assert.rejects(change(stored, assign(first), assign(second)), /an old copy.*row\.value \+= 1/);
    for (const prototype of [Object.prototype, null]) {
      const nested = Object.assign(Object.create(prototype), { n: stored });
      await assert.rejects(change(nested, assignIn('n', first), assignIn('n', second)), /row\.value\.n \+= 1/);
    }
  }
});

test('a number may be assigned once, also after another has changed', async (t) => {
  const change = await start(t);
  assert.deepEqual(await change({ a: 1, b: 1 }, assignIn('a', 2), assignIn('b', 3)), { a: 2, b: 3 });
});

test('other values may be assigned twice', async (t) => {
  const change = await start(t);
  for (const [stored, first, second] of [
    ['a', 'b', 'c'],
    [false, true, false],
    [1, null, 2],
    [1, 2, null],
    [new Date(1), new Date(2), new Date(3)],
  ]) {
    assert.deepEqual(await change(stored, assign(first), assign(second)), second);
  }
});

test('the numbers in an array, in bytes or in a map may be assigned twice', async (t) => {
  const change = await start(t);
  for (const wrap of [(n) => [n], (n) => [{ n }], (n) => Uint8Array.of(n), (n) => new Map([['n', n]])]) {
    assert.deepEqual(await change(wrap(1), assign(wrap(2)), assign(wrap(3))), wrap(3));
  }
  assert.deepEqual(await change([1], assignIn(0, 2), assignIn(0, 3)), [3]);
});
