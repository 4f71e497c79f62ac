import assert from 'node:assert/strict';
import { test } from 'node:test';
import { differenceOf, expectSameValue } from '../../src/conformance/same-value.ts';

const shared = { n: 1 };
const circular = (): unknown[] => {
  const list: unknown[] = [];
  list.push(list);
  return list;
};

const different: readonly (readonly [what: string, one: unknown, other: unknown])[] = [
  ['the sign of zero', { n: 0 }, { n: -0 }],
  ['a hole and undefined', Object.assign([], { 1: 1 }), [undefined, 1]],
  ['one object and two equal ones', [shared, shared], [{ n: 1 }, { n: 1 }]],
  ['two equal objects and one', [{ n: 1 }, { n: 1 }], [shared, shared]],
  [
    'the order of a Map',
    new Map([
      [1, 1],
      [2, 2],
    ]),
    new Map([
      [2, 2],
      [1, 1],
    ]),
  ],
  ['the order of fields', { a: 1, b: 2 }, { b: 2, a: 1 }],
  ['a prototype and none', {}, Object.create(null)],
  ['a Buffer and a Uint8Array', Buffer.of(1), Uint8Array.of(1)],
  ['bytes', new Uint32Array([1]), new Uint32Array([2])],
  ['the bytes of an ArrayBuffer', Uint8Array.of(1).buffer, Uint8Array.of(2).buffer],
  ['an object and null', {}, null],
  ['dates', new Date(1), new Date(2)],
  ['frozen and not', Object.freeze({ a: 1 }), { a: 1 }],
  [
    'a getter and its value',
    {
      get a() {
        return undefined;
      },
    },
    { a: undefined },
  ],
  ['a cycle and an empty array', circular(), [[]]],
  ['members of a Set', new Set([1]), new Set([2])],
  ['sizes', [1], [1, 2]],
];

for (const [what, one, other] of different) {
  test(`distinguishes ${what}`, () => {
    assert.equal(typeof differenceOf(one, other), 'string');
    assert.throws(() => expectSameValue(one, other), assert.AssertionError);
    expectSameValue(one, one);
  });
}

test('accepts values that were built the same way', () => {
  const build = () => ({
    a: new Map([[{ k: 1 }, [1, -0, 'x']]]),
    b: circular(),
    c: [Buffer.of(1), new Date(Number.NaN)],
  });
  assert.equal(differenceOf(build(), build()), null);
});
