import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { CopyOnWrite } from '../../src/adapters/storage/memory/copy-on-write.ts';
import { ChecksumAbandonedError } from '../../src/base/ports/state-machine.ts';
import { ValueCodec } from '../../src/data/msgpack-codec.ts';
import { hashOfEntry, hashOfValue } from '../../src/data/value-hash.ts';
import { open, put } from '../adapters/storage/memory/mem-state-support.ts';
import { FakeTime } from '../support/fake-time.ts';

function ring(name: string): object {
  const members: object[] = [];
  const group = { name, members };
  members.push({ group }, { group });
  return group;
}

test('equal values have equal hashes, whatever is shared, frozen or ordered differently', () => {
  const shared = Object.freeze([{ role: 'reader' }]);
  const [one, bytes] = [ring('a'), new Uint8Array(4)];
  const pairs = [
    [
      { a: shared, b: shared },
      { b: [{ role: 'reader' }], a: [{ role: 'reader' }] },
    ],
    [
      [one, [one]],
      [ring('a'), [ring('a')]],
    ],
    [
      [bytes, bytes],
      [Buffer.alloc(4), new Uint8Array(4)],
    ],
    [Number.NaN, new Float64Array(BigUint64Array.of(0xfff8_0000_0000_0001n).buffer)[0]],
  ];
  for (const [at, [a, b]] of pairs.entries()) {
    assert.equal(hashOfValue(a), hashOfValue(b), `pair ${at}`);
  }
});

test('different values have different hashes', () => {
  const long = 'x'.repeat(1000);
  const values = [
    ...[
      null,
      undefined,
      false,
      true,
      0,
      1,
      1n,
      0.5,
      2 ** 32,
      Number.NaN,
      '',
      '1',
      'null',
      'ab',
      'ba',
      long,
      `${long}y`,
    ],
    ...[[], {}, new Map(), new Set(), new Date(0), new Date(1), new Uint8Array(0), new Uint8Array(1)],
    ...[[1, 2], [2, 1], [[1], 2], [1, [2]], [undefined], new Array(1), new Array(2), new Set([1, 2]), new Set([2, 1])],
    ...[{ a: 1, b: 2 }, { a: 2, b: 1 }, { a: 1 }, { b: 1 }, { a: undefined }, ring('a'), ring('b')],
    ...[new Map([[1, 2]]), new Map([[2, 1]]), new Map().set(1, 0).set(2, 0), new Map().set(2, 0).set(1, 0)],
  ];
  assert.equal(new Set(values.map(hashOfValue)).size, values.length);
});

test('hashes deep, densely cyclic and heavily shared values in linear time', () => {
  let [deep, shared]: unknown[] = [];
  for (let depth = 0; depth < 20_000; depth += 1) {
    [deep, shared] = [[deep], [shared, shared]];
  }
  const clique: unknown[][] = Array.from({ length: 100 }, () => []);
  for (const member of clique) {
    member.push(...clique);
  }
  assert.equal(new Set([deep, shared, clique].map(hashOfValue)).size, 3);
});

test('rejects what a snapshot cannot store', () => {
  assert.throws(() => hashOfValue({ link: new URL('http://a') }), /instance of URL/);
  assert.throws(() => hashOfValue([() => 1]), /function/);
});

test('the checksum of a large state is that at its start, and does not pause apply', async () => {
  const time = new FakeTime();
  let nowMs = 0;
  const initialState = () => new Map(Array.from({ length: 10_000 }, (_, id) => [id, { id, tags: [id] }]));
  const driven = await open({
    initialState,
    apply: (state) => {
      state.get(9999)?.tags.push(1);
      state.delete(9998);
      return null;
    },
    // Every reading of the clock ends a time slice.
    clock: { nowMs: () => (nowMs += 100), wallMs: () => 0 },
    timers: time,
  });
  const computing = driven.replicated.checksum?.();
  assert.deepEqual(driven.apply([put(1, null, null)]), [null]);
  const result = await time.run(Promise.resolve(computing));
  assert.equal(Number(result?.checksum.value.split(' ')[0]), hashOfValue(initialState()));
});

for (const [kind, prototype] of [
  ['plain object', Object.prototype],
  ['dictionary', null],
] as const) {
  test(`a checksum lists a large ${kind} and copies it in separate turns, and applies wait between`, async (t) => {
    const time = new FakeTime();
    const initialState = (): Record<string, { id: number }> =>
      Object.setPrototypeOf(
        Object.fromEntries(Array.from({ length: 20_001 }, (_, id) => [`user ${id}`, { id }])),
        prototype,
      );
    const driven = await open({
      initialState,
      apply: (state) => {
        Object.assign(state['user 20000'] ?? {}, { id: -1 });
        return null;
      },
      clock: time,
      timers: time,
    });
    const preserve = t.mock.method(CopyOnWrite.prototype, 'preserve');
    const computing = driven.replicated.checksum?.();
    const applying = driven.apply([put(1, null, null)]);
    assert.equal(preserve.mock.callCount(), 0);
    const [result] = await time.run(Promise.all([computing, applying]));
    assert.equal(Number(result?.checksum.value.split(' ')[0]), hashOfValue(initialState()));
    assert.deepEqual([result?.pauseReason, driven.state['user 20000']], [undefined, { id: -1 }]);
  });
}

/** Opens a state that copy-on-write cannot preserve, with a text of the given length. Each request sets that length. */
async function openUnpreserved(textLength: number) {
  const time = new FakeTime();
  const rows = Array.from({ length: 51_000 }, () => ({}));
  const driven = await open({
    initialState: () => ({ text: 'x'.repeat(textLength), rows }),
    apply: (state, [length]) => {
      state.text = 'x'.repeat(Number(length));
      return null;
    },
    clock: time,
    timers: time,
  });
  let index = 0;
  /** Returns the result of a checksum during which a request arrives, or its error. */
  const checksumBeside = async (length: number, mayPause = false) => {
    index += 1;
    const computing = driven.replicated.checksum?.(mayPause).catch((error: unknown) => error);
    const [result] = await time.run(Promise.all([computing, driven.apply([put(index, length, null)])]));
    return Object(result);
  };
  return { checksumBeside, checksumAlone: () => time.run(Promise.resolve(driven.replicated.checksum?.(false))) };
}

test('a large state that cannot be preserved keeps no request waiting, unless it may pause', async () => {
  const { checksumBeside, checksumAlone } = await openUnpreserved(2 ** 20);
  const abandoned = await checksumBeside(2 ** 20);
  assert.ok(abandoned instanceof ChecksumAbandonedError);
  assert.match(abandoned.state.pauseReason ?? '', /outside of its large Maps/);
  const idle = await checksumAlone();
  assert.equal(idle?.pauseReason, abandoned.state.pauseReason);
  assert.deepEqual(await checksumBeside(0, true), idle);
});

test('a state of up to 1 MiB is hashed whatever its shape, also after it was larger', async () => {
  const { checksumBeside, checksumAlone } = await openUnpreserved(2 ** 20);
  await checksumBeside(1);
  await checksumBeside(1);
  const expected = await checksumBeside(1);
  assert.deepEqual(
    [expected.checksum.value, expected.pauseReason],
    [(await checksumAlone())?.checksum.value, undefined],
  );
});

test('the size that a checksum reports includes binary data', async () => {
  const driven = await open({ initialState: () => [new Uint8Array(5000), new ArrayBuffer(5000)], apply: () => null });
  const { sizeBytes = 0 } = (await driven.replicated.checksum?.()) ?? {};
  assert.ok(sizeBytes >= 10_000, `${sizeBytes} bytes`);
});

test('an encoded value has the hash of the decoded one', async () => {
  const codec = new ValueCodec('value');
  const check = (value: unknown): void => {
    const bytes = codec.encode(value);
    assert.equal(hashOfEntry('name', bytes), hashOfValue(['name', codec.decode(bytes)]));
  };
  const texts = [31, 128, 129, 384, 385].flatMap((length) =>
    ['a', 'é', '€', '\ufeff'].map((one) => one.repeat(length)),
  );
  const shared = { role: 'reader' };
  const others = [-0, Number.NaN, -33, 2 ** 31, Buffer.alloc(200, 1), { $packed: [1], $other: 2 }, [shared, shared]];
  for (const value of [...texts, ...others, ring('a'), Array.from({ length: 20 }, (_, at) => at)]) {
    check(value);
  }
  // A value that must be decoded is recognized as such, whatever follows it.
  for (let length = 0; length < 32; length += 1) {
    check([undefined, 'x'.repeat(length)]);
  }
  const kinds = { withDate: true, withTypedArray: true, withBigInt: true, withMap: true, withUnicodeString: true };
  await fc.assert(fc.property(fc.oneof(fc.jsonValue(), fc.anything(kinds)), check));
});

test('bytes that cannot be decoded have a hash too', () => {
  const truncated = [[], [1], [1, 0xdd, 0xff, 0xff, 0xff, 0xff], [1, 0xdb, 0xff, 0, 0, 0], [1, 0xcb, 1]];
  for (const bytes of truncated.map((each) => Uint8Array.from(each))) {
    assert.equal(hashOfEntry('name', bytes), hashOfValue(['name', bytes]));
  }
});
