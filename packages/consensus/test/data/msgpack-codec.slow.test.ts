import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { expectSameValue } from '../../../testing/src/conformance/same-value.ts';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { SerializationError } from '../../src/base/errors.ts';
import { msgpackCodec } from '../../src/data/msgpack-codec.ts';
import { toHex } from '../codec/corruption.ts';
import { randomValue } from '../support/random-values.ts';

const codec = msgpackCodec<unknown, unknown>();

function roundTrip(value: unknown): unknown {
  return codec.decodeRequest(codec.encodeRequest(value));
}

describe('the msgpack codec', () => {
  test('round-trips all kinds of plain data', () => {
    for (let seed = 1; seed <= 300; seed += 1) {
      const value = randomValue(new SeededRandom(seed));
      expectSameValue(roundTrip(value), value, `value of seed ${seed}`);
    }
  });

  test('preserves a byte order mark, -0, holes, a null prototype and shared references', () => {
    const shared = { count: 1 };
    const circular: unknown[] = [];
    circular.push(circular);
    const seats: string[] = [];
    seats[3] = 'taken';
    const values = {
      text: '\ufeffname;amount',
      long: `\ufeff${'x'.repeat(5000)}`,
      cut: 'smile 😀'.slice(0, -1),
      names: { '\ufeff': 1, '\ud800': 2 },
      zero: -0,
      dictionary: Object.assign(Object.create(null), { hello: 1 }),
      seats,
      sparse: Object.assign([], { 4000000000: 1 }),
      twice: [shared, shared],
      circular,
      buffer: Buffer.from('abc'),
      date: new Date(Number.NaN),
    };
    for (const [name, value] of Object.entries(values)) {
      expectSameValue(roundTrip(value), value, name);
    }
  });

  test("accepts an object that inherits nothing, such as Fastify's parameters", () => {
    const inheriting = (inherited: object): object =>
      Object.assign(Object.create(Object.assign(Object.create(null), inherited)), { room: 'a' });
    assert.deepStrictEqual(roundTrip(inheriting({})), Object.assign(Object.create(null), { room: 'a' }));
    assert.throws(() => roundTrip(inheriting({ user: 'b' })), { code: 'SERIALIZATION' });
  });

  test('encodes every NaN identically, so that equal states have equal checksums', () => {
    const view = new DataView(new ArrayBuffer(8));
    for (const bits of [0x7ff8_0000_0000_0000n, 0xfff8_0000_0000_0000n, 0x7ff8_0000_0000_0001n]) {
      view.setBigUint64(0, bits);
      assert.equal(Buffer.from(codec.encodeRequest(view.getFloat64(0))).toString('hex'), '01cb7ff8000000000000');
    }
  });

  test('encodes field names with each object instead of sharing structures', () => {
    const text = Buffer.from(
      codec.encodeRequest([new Map([['m', { first: 1 }]]), { first: 2 }, { first: 3 }]),
    ).toString();
    assert.equal(text.split('first').length - 1, 3);
  });

  test('round-trips large values, wide values and values of many shapes', () => {
    const numbered = <T>(count: number, make: (i: number) => T): T[] =>
      Array.from({ length: count }, (_, i) => make(i));
    const shapes = numbered(300, (i) => ({ [`only${i}`]: i, [`in${i % 7}`]: [] }));
    const wide = Object.fromEntries(numbered(70_000, (i) => [`k${i}`, i]));
    const values: unknown[] = [
      shapes,
      new Map(shapes.map((shape) => [shape, [shape, shape]])),
      wide,
      new Map([['wide', wide]]),
      new Map(numbered(70_000, (i) => [i, `v${i}`])),
      new Set(numbered(70_000, (i) => i)),
      numbered(70_000, (i) => -i - 1),
      'é漢😀'.repeat(30_000),
      'é漢😀'.repeat(70_000),
      new Uint8Array(200_000).fill(7),
    ];
    for (const value of [...values, values]) {
      assert.deepStrictEqual(roundTrip(value), value);
    }
  });

  test('distinguishes absent fields from fields that are undefined or null', () => {
    for (const value of [{}, { os: undefined }, { os: null }, { arch: 'arm64', os: undefined }, { arch: 'arm64' }]) {
      assert.deepStrictEqual(roundTrip(value), value);
    }
  });

  test('decodes values of an older and a newer shape', () => {
    interface NodeInfo {
      readonly id: number;
      readonly os?: string;
    }
    const infos = msgpackCodec<NodeInfo, void>();
    assert.equal(infos.decodeRequest(codec.encodeRequest({ id: 1 })).os, undefined);
    assert.equal(infos.decodeRequest(codec.encodeRequest({ id: 1, os: 'linux', cores: 8 })).os, 'linux');
  });

  test('writes its format version, and rejects other versions', () => {
    assert.equal(codec.id, 'msgpack/1');
    for (const format of [0, 2, 255]) {
      const bytes = Uint8Array.from(codec.encodeRequest({ a: 1 }));
      bytes[0] = format;
      assert.throws(
        () => codec.decodeRequest(bytes),
        (error) => error instanceof SerializationError && error.message.includes(`unknown format version ${format}`),
      );
    }
  });

  test('round-trips responses, including an absent one', () => {
    for (const response of [undefined, null, 0, 'ok', { at: new Date(5) }, new Map([['a', { b: 1 }]])]) {
      assert.deepStrictEqual(codec.decodeResponse(codec.encodeResponse(response)), response);
    }
  });

  test('is stateless: another codec decodes the same values in any order', () => {
    const bytes = [{ a: 1, b: new Map([[{ c: 1 }, { c: 2 }]]) }, { a: 2 }, [{ a: 3, b: new Map() }]].map((value) =>
      codec.encodeRequest(value),
    );
    const other = msgpackCodec<unknown, unknown>();
    assert.deepStrictEqual(other.decodeRequest(bytes[2] ?? bytes[0] ?? new Uint8Array(0)), [{ a: 3, b: new Map() }]);
    assert.deepStrictEqual(other.decodeRequest(bytes[0] ?? new Uint8Array(0)), {
      a: 1,
      b: new Map([[{ c: 1 }, { c: 2 }]]),
    });
    assert.deepStrictEqual(other.decodeRequest(bytes[1] ?? new Uint8Array(0)), { a: 2 });
  });

  test('decodes bytes in any kind of buffer without modifying it', () => {
    const bytes = codec.encodeRequest({ data: Buffer.from('abc'), more: Uint8Array.of(1) });
    const expected = { data: Buffer.from('abc'), more: Uint8Array.of(1) };
    assert.deepStrictEqual(codec.decodeRequest(bytes), expected);
    assert.deepStrictEqual(codec.decodeRequest(Buffer.from(bytes)), expected);
    assert.deepStrictEqual(Object.keys(bytes).length, bytes.byteLength);
  });

  test('decodes to values that own their memory', () => {
    const bytes = Buffer.from(codec.encodeRequest([Uint8Array.of(1, 2), Buffer.of(3)]));
    const [array, buffer] = codec.decodeRequest(bytes) as [Uint8Array, Uint8Array];
    bytes.fill(0);
    assert.deepEqual([[...array], [...buffer]], [[1, 2], [3]]);
  });

  class Money {
    readonly cents = 5;
    toJSON(): number {
      return this.cents;
    }
  }
  class Numbers extends Array<number> {}
  class Registry extends Map<string, number> {}
  const deep = (levels: number): unknown =>
    Array.from({ length: levels }).reduce<unknown>((inner) => [inner], 'bottom');

  const rejected: [string, unknown, RegExp][] = [
    ['a function', { rows: [{ f: () => 1 }] }, /^cannot encode request\.rows\[0\]\.f: a function/],
    ['a symbol', { a: Symbol('x') }, /^cannot encode request\.a: a symbol/],
    ['an instance of a class', { price: new Money() }, /^cannot encode request\.price:.* an instance of Money/],
    ['a subclass of Array', [new Numbers()], /^cannot encode request\[0\]:.* an instance of Numbers/],
    [
      'a subclass of Map',
      new Map([['k', new Registry()]]),
      /^cannot encode request\.values\(\)\[0\]:.* an instance of Registry/,
    ],
    ['a promise', Promise.resolve(1), /^cannot encode request: an instance of Promise/],
    ['an error', { e: new Error('x') }, /an instance of Error/],
    ['a regular expression', /x/, /an instance of RegExp/],
    ['a boxed string', Object('x'), /an instance of String/],
    ['a WeakMap', new WeakMap(), /an instance of WeakMap/],
    ['shared memory', new SharedArrayBuffer(1), /an instance of SharedArrayBuffer/],
    ['a class without a name', new (class {})(), /an instance of a class/],
    ['an invalid key of a Map', new Map([[() => 1, 1]]), /^cannot encode request\.keys\(\)\[0\]:.* a function/],
    ['an invalid member of a Set', new Set([1, () => 1]), /^cannot encode request\.values\(\)\[1\]:.* a function/],
    ['a symbol key', { a: { [Symbol('b')]: 2 } }, /^cannot encode request\.a:.* an extra property 'Symbol\(b\)'/],
    [
      'the result of match()',
      { m: 'ada@home'.match(/@(?<host>.*)/) },
      /^cannot encode request\.m: Array with an extra property 'groups'/,
    ],
    [
      'a long array with a field',
      Object.assign(new Array(100).fill(1), { sum: 100 }),
      /^cannot encode request:.* an extra property 'sum'/,
    ],
    ['an item at -1', Object.assign([1, 2], { [-1]: 3 }), /^cannot encode request: Array with an extra property '-1'/],
    [
      'an item at a fractional index',
      Object.assign(new Array(100).fill(1), { 1.5: 3 }),
      /^cannot encode request:.* an extra property '1\.5'/,
    ],
    [
      'a Map with a field',
      Object.assign(new Map(), { label: 'x' }),
      /^cannot encode request: Map with an extra property 'label'/,
    ],
  ];
  const rejectedInRequests: [string, unknown, RegExp][] = [
    ['too deep nesting', deep(258), /nested deeper than 256/],
    [
      'a field that would change its name',
      { a: JSON.parse('{"__proto__":1}') },
      /^cannot encode request\.a:.* a field named "__proto__"/,
    ],
  ];
  for (const [what, value, message] of rejected) {
    test(`rejects ${what} and reports its path`, () => {
      assert.throws(
        () => codec.encodeRequest(value),
        (error) => error instanceof SerializationError && message.test(error.message),
      );
      assert.throws(() => codec.encodeResponse(value), SerializationError);
      assert.deepStrictEqual(roundTrip({ a: [1] }), { a: [1] }, 'the codec is still usable');
    });
  }

  for (const [what, value, message] of rejectedInRequests) {
    test(`rejects ${what} only in requests, when encoding and when decoding`, () => {
      assert.throws(() => codec.encodeRequest(value), { code: 'SERIALIZATION', message });
      const bytes = codec.encodeResponse(value);
      expectSameValue(codec.decodeResponse(bytes), value);
      assert.throws(() => codec.decodeRequest(bytes), { code: 'SERIALIZATION' });
    });
  }

  test('accepts nesting up to its limit', () => {
    assert.deepStrictEqual(roundTrip(deep(256)), deep(256));
  });

  test('wraps an exception from a getter in its own error, and remains usable', () => {
    const value = {
      get a(): number {
        throw new TypeError('not now');
      },
    };
    assert.throws(
      () => codec.encodeRequest(value),
      (error) => error instanceof SerializationError && error.cause instanceof TypeError,
    );
    assert.deepStrictEqual(roundTrip({ b: 2 }), { b: 2 });
  });

  test('throws only SerializationError for corrupt or random bytes', async () => {
    const attempt = (bytes: Uint8Array): void => {
      let value: unknown;
      try {
        value = codec.decodeRequest(bytes);
      } catch (error) {
        assert.ok(error instanceof SerializationError, String(error));
        return;
      }
      // Every decoded value must be encodable again, or it would make every later snapshot fail.
      expectSameValue(roundTrip(value), value);
    };
    for (let seed = 1; seed <= 300; seed += 1) {
      const random = new SeededRandom(seed);
      const bytes = Uint8Array.from(codec.encodeRequest(randomValue(random)));
      const at = random.integer(0, bytes.byteLength - 1);
      bytes[at] = random.integer(0, 255);
      attempt(bytes);
      attempt(bytes.subarray(0, at));
    }
    await fc.assert(
      fc.property(fc.uint8Array({ size: 'medium' }), (rest) => attempt(Uint8Array.of(1, ...rest))),
      { numRuns: 300 },
    );
    attempt(Uint8Array.of(1, ...new Uint8Array(100_000).fill(0x91)));
    assert.deepStrictEqual(roundTrip({ b: 2 }), { b: 2 }, 'the codec is still usable');
  });

  test('rejects truncated bytes', () => {
    const bytes = codec.encodeRequest({ key: 'some key', list: [1, 2, 3], text: 'x'.repeat(100) });
    for (let length = 0; length < bytes.byteLength; length++) {
      assert.throws(() => codec.decodeRequest(bytes.subarray(0, length)), SerializationError, `${length}`);
    }
  });

  test('never overwrites bytes that it has returned', async () => {
    await fc.assert(
      fc.property(fc.array(fc.string({ maxLength: 3000, size: 'max' }), { minLength: 1, maxLength: 30 }), (texts) => {
        const encoded = texts.map((text) => codec.encodeRequest(text));
        const before = encoded.map(toHex);
        codec.encodeResponse('other');
        assert.deepEqual(encoded.map(toHex), before);
        assert.deepEqual(
          encoded.map((bytes) => codec.decodeRequest(bytes)),
          texts,
        );
      }),
    );
  });

  test('retains little memory besides the encoded value', () => {
    const small = codec.encodeRequest('x'.repeat(256));
    assert.ok(small.buffer.byteLength <= 4096);
    const large = codec.encodeRequest('x'.repeat(5000));
    assert.equal(large.buffer.byteLength, large.byteLength);
    assert.notEqual(codec.encodeRequest('a').buffer, codec.encodeResponse('a').buffer);
  });

  test('encodes a value that holds the result of encoding another', () => {
    const value = {
      get inner(): Uint8Array {
        return codec.encodeRequest(new Map([['a', { b: 1 }]]));
      },
      after: { c: 1 },
    };
    const { inner, after } = roundTrip(value) as { inner: Uint8Array; after: unknown };
    assert.deepStrictEqual(codec.decodeRequest(inner), new Map([['a', { b: 1 }]]));
    assert.deepStrictEqual(after, { c: 1 });
  });
});

test('rejects a response that is marked as an error but contains another value', () => {
  for (const value of [undefined, null, 1, { name: 'Error', message: { toString: 1 } }]) {
    assert.throws(() => codec.decodeResponse(Uint8Array.of(0xff, ...codec.encodeResponse(value))), SerializationError);
  }
});
