import assert from 'node:assert/strict';
import { test } from 'node:test';
import { pack } from '../../src/app/tables.ts';
import { toTaggedJson } from '../../src/data/tagged-json.ts';
import { MEMORY_TYPES } from '../../src/data/value-format.ts';
import { rowsOfValue } from '../../src/offline/state-rows.ts';

const linesOf = (state: unknown): string[] => Array.from(rowsOfValue(state), (row) => JSON.stringify(row));
const dictionary = (fields: object): object => Object.assign(Object.create(null), fields);

const VALUES: readonly unknown[] = [
  ...[null, undefined, true, false, 0, -0, 1, 1n, '1', '', '\ud800', '\ufffd', Number.NaN, 'NaN'],
  ...[Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY, new Date(0), new Date(Number.NaN), new Date(0).toJSON()],
  ...[[], {}, dictionary({}), new Map(), new Set(), [undefined], [null], new Array(1), new Array(2), [true]],
  ...[
    { 0: true },
    dictionary({ 0: true }),
    new Map([[0, true]]),
    new Map([['0', true]]),
    new Set([0]),
    new Set([0, 1]),
  ],
  ...[new Set([1, 0]), new Map([[[0], 1]]), new Set([[[0], 1]]), { $bigint: '1' }, { $$bigint: '1' }, { a: undefined }],
  ...[
    new Uint8Array(8),
    Buffer.alloc(8),
    new ArrayBuffer(8),
    ...MEMORY_TYPES.slice(2).map((Type) => new Type(new ArrayBuffer(8))),
  ],
];

test('no two values of the codec look the same, wherever they are in a state', () => {
  const places: readonly ((value: unknown) => unknown)[] = [
    (value) => toTaggedJson(value),
    (value) => linesOf(value),
    (value) => linesOf([{ value }]),
    (value) => linesOf(new Map([['key', value]])),
  ];
  for (const place of places) {
    assert.equal(new Set(VALUES.map((value) => JSON.stringify(place(value)))).size, VALUES.length, String(place));
  }
});

test('the rows do not depend on the order of fields, or on which objects are shared', () => {
  const shared = { list: [1] };
  assert.deepEqual(
    linesOf({ b: shared, a: shared, rows: [{ $packed: pack({ y: shared, x: shared }) }] }),
    linesOf({ a: { list: [1] }, b: { list: [1] }, rows: [{ $packed: pack({ x: { list: [1] }, y: { list: [1] } }) }] }),
  );
});

test('a record in a collection is one row, and a nested collection has rows of its own', () => {
  assert.deepEqual(
    linesOf({
      users: new Map<string, object>([
        ['ada', { name: 'Ada', age: 36 }],
        ['bob', { tags: new Set(['x']) }],
        ['eve', new Set(['y'])],
      ]),
    }),
    [
      '{"path":["users",{"key":"ada"}],"value":{"age":36,"name":"Ada"}}',
      '{"path":["users",{"key":"bob"},"tags",{"member":"x"}],"value":true}',
      '{"path":["users",{"key":"eve"},{"member":"y"}],"value":true}',
    ],
  );
});

test('a graph with cycles has one row for each edge', () => {
  const users = Array.from({ length: 30 }, () => ({ friends: new Set<object>() }));
  for (const user of users) {
    user.friends = new Set(users);
  }
  assert.equal(linesOf(users).length, 30 * 30);
  const list: unknown[] = [];
  list.push(list);
  assert.deepEqual([linesOf(list), toTaggedJson(list)], [['{"path":[0],"value":{"$ref":[]}}'], [{ $cycle: 1 }]]);
});
