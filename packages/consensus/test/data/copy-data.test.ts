import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { copyOfData, copyOfResult, copyOfWatched } from '../../src/data/copy-data.ts';

test('copies all values and shares no mutable objects', () => {
  const shared = { n: 1 };
  const bytes = new Uint8Array([1, 2, 3, 4]);
  const value = {
    list: Object.assign(new Array<unknown>(4), { 0: shared, 1: shared, 3: null }),
    map: new Map<unknown, unknown>([
      ['a', shared],
      [{ key: 1 }, new Set([shared])],
    ]),
    bare: Object.assign(Object.create(null), { a: 1 }),
    bytes: [bytes, bytes.subarray(1, 3), Buffer.from('ab'), bytes.buffer],
    at: new Date(5),
    self: null as unknown,
  };
  value.self = value;
  const copy = copyOfData(value);
  assert.deepEqual(copy, value);
  assert.equal(copy.self, copy);
  assert.notEqual(copy.list[0], shared);
  assert.equal(copy.list[0], copy.list[1]);
  assert.equal(copy.list[0], copy.map.get('a'));
  assert.ok(!(2 in copy.list));
  bytes.fill(9);
  assert.deepEqual(copy.bytes[0], new Uint8Array([1, 2, 3, 4]));
});

test('returns class instances and primitive values unchanged', () => {
  class Account {
    readonly rows = [1];
  }
  const account = new Account();
  assert.equal(copyOfData(account), account);
  assert.equal(copyOfData([account])[0], account);
  for (const value of [1, 'a', null, undefined, 5n, true]) {
    assert.equal(copyOfData(value), value);
  }
});

test('copies a value of any depth, but refuses to watch one that could not be compared', () => {
  const wrappers = [
    (inner: unknown) => ({ inner }),
    (inner: unknown) => [inner],
    (inner: unknown) => new Set([inner]),
    (inner: unknown) => new Map([[0, inner]]),
  ];
  const innerOf = (value: object): object =>
    ('values' in value ? [...Object(value).values()] : Object.values(value))[0];
  for (const wrap of wrappers) {
    const leaf = { n: 1 };
    const nested = (depth: number): object => Array.from({ length: depth }).reduce<object>(wrap, leaf);
    for (const copy of [copyOfData, copyOfResult]) {
      const found = Array.from({ length: 20_000 }).reduce<object>(innerOf, copy(nested(20_000)));
      assert.deepEqual([found, found === leaf], [leaf, false]);
    }
    assert.ok(isDeepStrictEqual(copyOfWatched(nested(511)), nested(511)));
    assert.throws(() => copyOfWatched(nested(20_000)), { name: 'TypeError', message: /deeper than 512 levels/ });
  }
});
