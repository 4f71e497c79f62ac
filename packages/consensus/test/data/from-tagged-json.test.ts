import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fromTaggedJson } from '../../src/data/from-tagged-json.ts';
import { toTaggedJson } from '../../src/data/tagged-json.ts';

const dictionary = (fields: object): object => Object.assign(Object.create(null), fields);
const throughJson = (value: unknown): unknown => fromTaggedJson(JSON.parse(JSON.stringify(toTaggedJson(value))));

const VALUES = [
  ...[null, undefined, true, 'text', 1.5, -0, Number.NaN, Number.NEGATIVE_INFINITY, -(2n ** 70n), new Date(5)],
  ...[[], {}, dictionary({}), new Map(), new Set(), Buffer.of(1, 255), Uint8Array.of(1, 255)],
  ...[{ $bigint: '1' }, { $$Set: [] }, { $cycle: 1 }],
];

test('a printed value is read back as it was, alone and in each container', () => {
  for (const value of VALUES) {
    const containers = [[value], { value }, dictionary({ value }), new Map([[value, value]]), new Set([value])];
    for (const given of [value, ...containers]) {
      assert.deepEqual(throughJson(given), given);
    }
  }
});

test('a tag with the wrong content is refused by name', () => {
  const invalid = {
    $bigint: [1, '', '1.5', '0x1', ' 1'],
    $number: [1, '1', 'nan'],
    $Date: [0, null, 'today'],
    $Map: [{}, [1], [[1]], [[1, 2, 3]], ['ab']],
    $Set: [{}, 'ab', null],
    $dictionary: [[], [1], null, 'ab', 1],
    $Buffer: [[1], 'f', 'zz'],
    $Uint8Array: [[1], 'f', 'zz'],
  };
  for (const [tag, contents] of Object.entries(invalid)) {
    for (const content of contents) {
      const refusal = { name: 'TypeError', message: new RegExp(`^\\${tag} in the input must be `) };
      assert.throws(() => fromTaggedJson([{ [tag]: content }]), refusal, `${tag}: ${JSON.stringify(content)}`);
    }
  }
});

test('a printed value that cannot be read back is refused', () => {
  const cycle: unknown[] = [];
  cycle.push(cycle);
  const bytes = new ArrayBuffer(8);
  const views = [DataView, Int8Array, Uint8ClampedArray, Float64Array, BigUint64Array].map((View) => new View(bytes));
  for (const value of [cycle, new Array(2), bytes, ...views]) {
    assert.throws(() => throughJson(value), { name: 'TypeError', message: /cannot have the tag/ });
  }
});

test('a name with $ beside other fields is no tag', () => {
  for (const value of [
    { $bigint: '1', other: 2 },
    { $cycle: 1, other: 2 },
  ]) {
    assert.deepEqual(fromTaggedJson(value), value);
  }
});
