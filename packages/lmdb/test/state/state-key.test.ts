import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { keyOf, ROW_KEY_BYTES_MAX, rowKey, rowRange, type StateKey, tablePrefix } from '../../src/rows/state-key.ts';

const part = fc.oneof(
  fc.double({ noNaN: true, noDefaultInfinity: true }).map((value) => value + 0),
  fc.integer(),
  fc.string({ unit: 'binary', maxLength: 8 }),
  fc.string({ unit: fc.constantFrom('\x00', 'a', 'b', '\x7f', '\u0080', 'ÿ', '\uffff', '😀'), maxLength: 4 }),
);
const key: fc.Arbitrary<StateKey> = fc.oneof(part, fc.array(part, { maxLength: 4 }));
const prefix = tablePrefix('a table');

describe('row keys', () => {
  test('round-trip through the encoding', async () => {
    await fc.assert(fc.property(key, (value) => assert.deepEqual(keyOf(prefix, rowKey(prefix, value)), value)));
  });

  test('sort numbers first, then strings by code point, then lists by their parts', async () => {
    await fc.assert(
      fc.property(key, key, (a, b) => {
        const [first, second] = [rowKey(prefix, a), rowKey(prefix, b)];
        assert.equal(sign(first, second), compareKeys(a, b));
        assert.equal(Buffer.compare(Buffer.from(first, 'latin1'), Buffer.from(second, 'latin1')), compareKeys(a, b));
      }),
    );
  });

  test('match a prefix exactly when the string or list starts with it', async () => {
    await fc.assert(
      fc.property(key, fc.oneof(fc.string({ maxLength: 2 }), fc.array(part, { maxLength: 2 })), (value, start) => {
        const { from, to } = rowRange(prefix, { prefix: start });
        const bytes = rowKey(prefix, value);
        assert.equal(from <= bytes && bytes < to, beginsWith(value, start));
      }),
    );
  });

  test('of different tables never overlap', async () => {
    const name = fc.string({ unit: fc.constantFrom('\x00', 'a', '\xff', '\u0100'), minLength: 1, maxLength: 4 });
    await fc.assert(
      fc.property(name, name, key, (mine, other, value) => {
        const { from, to } = rowRange(tablePrefix(mine), {});
        const bytes = rowKey(tablePrefix(other), value);
        assert.equal(from <= bytes && bytes < to, mine === other);
      }),
    );
  });

  test('treat 0 and -0 as the same key', () => {
    assert.equal(rowKey(prefix, -0), rowKey(prefix, 0));
  });

  test('reject invalid values', () => {
    // The casts are needed because the types reject these values too.
    for (const value of [null, undefined, true, {}, new Map(), [[1]], [null], 1n, Symbol('a')]) {
      assert.throws(() => rowKey(prefix, value as unknown as StateKey), TypeError);
    }
    for (const value of [Number.NaN, Number.POSITIVE_INFINITY, '\ud800', ['\udfff']]) {
      assert.throws(() => rowKey(prefix, value), RangeError);
    }
    assert.throws(() => tablePrefix(''), TypeError);
    assert.throws(() => rowRange(prefix, { prefix: 'a', from: 'a' }), TypeError);
  });

  test('reject a range over a table whose name is too long', () => {
    const longest = 'x'.repeat(ROW_KEY_BYTES_MAX - 3);
    assert.equal(rowRange(tablePrefix(longest), {}).to.length, ROW_KEY_BYTES_MAX);
    assert.throws(() => rowRange(tablePrefix(`${longest}x`), {}), RangeError);
  });

  test('reject a key that is too long', () => {
    const longest = 'x'.repeat(ROW_KEY_BYTES_MAX - rowKey(prefix, '').length);
    assert.equal(rowKey(prefix, longest).length, ROW_KEY_BYTES_MAX);
    assert.throws(() => rowKey(prefix, `${longest}x`), RangeError);
    assert.throws(() => rowRange(prefix, { prefix: `${longest}xxx` }), RangeError);
  });
});

function compareKeys(a: StateKey, b: StateKey): number {
  const byKind = kindOf(a) - kindOf(b);
  if (byKind !== 0) {
    return Math.sign(byKind);
  }
  if (typeof a === 'number' && typeof b === 'number') {
    return sign(a, b);
  }
  if (typeof a === 'string' && typeof b === 'string') {
    return compareStrings(a, b);
  }
  const [left, right] = [a as readonly (string | number)[], b as readonly (string | number)[]];
  for (const [i, item] of left.entries()) {
    const other = right[i];
    if (other === undefined) {
      return 1;
    }
    const order = compareKeys(item, other);
    if (order !== 0) {
      return order;
    }
  }
  return left.length < right.length ? -1 : 0;
}

function kindOf(value: StateKey): number {
  return ['number', 'string', 'object'].indexOf(typeof value);
}

function compareStrings(a: string, b: string): number {
  const [left, right] = [[...a], [...b]].map((text) => text.map((char) => char.codePointAt(0) ?? 0)) as [
    number[],
    number[],
  ];
  for (const [i, code] of left.entries()) {
    const other = right[i];
    if (other === undefined) {
      return 1;
    }
    if (code !== other) {
      return code < other ? -1 : 1;
    }
  }
  return left.length < right.length ? -1 : 0;
}

function beginsWith(value: StateKey, start: string | readonly (string | number)[]): boolean {
  if (typeof start === 'string') {
    return typeof value === 'string' && value.startsWith(start);
  }
  return typeof value === 'object' && start.every((item, i) => value[i] === item);
}

function sign<Value extends string | number>(a: Value, b: Value): number {
  if (a === b) {
    return 0;
  }
  return a < b ? -1 : 1;
}
