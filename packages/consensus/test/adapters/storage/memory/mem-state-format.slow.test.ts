import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { expectSameValue } from '../../../../../testing/src/conformance/same-value.ts';
import { SnapshotError } from '../../../../src/base/errors.ts';
import { logId } from '../../../../src/core/ids.ts';
import { NO_MEMBERSHIP } from '../../../../src/core/membership/membership.ts';
import type { SnapshotMeta } from '../../../../src/core/message.ts';
import { collect, open, put, restore, take } from './mem-state-support.ts';

const META: SnapshotMeta = { id: 'a', lastLogId: logId(3, 1), lastTimeMs: 9, membership: NO_MEMBERSHIP };

/** Golden snapshots of states at 3:1, recorded with format version 1. They must never be changed. */
const RECORDED: readonly (readonly [name: string, state: unknown, base64: string])[] = [
  [
    'a Map',
    new Map<unknown, unknown>([
      ['b', { number: 1, list: [1, null] }],
      ['a', { number: 2, list: [] }],
      [3, new Map([['x', new Set([1])]])],
      ['date', new Date(5)],
      ['bytes', new Uint8Array([1, 2])],
      ['none', undefined],
      ['big', 2n ** 70n],
    ]),
    'kwAAAAGDpGtpbmSjbWFwqGxhc3RUZXJtA6lsYXN0SW5kZXgBAckAAABsBqFigqZudW1iZXIBpGxpc3SSAcChYYKmbnVtYmVyAqRsaXN0kAPJAAAACQaheMkAAAABBwGkZGF0ZdcCQBQAAAAAAAClYnl0ZXPGAAAAAgECpG5vbmXUAACjYmlnyQAAAAoBAEAAAAAAAAAAAAAAAAA=',
  ],
  ['a Set', new Set([3, 'c', 1]), 'MgAAAAGDpGtpbmSjc2V0qGxhc3RUZXJtA6lsYXN0SW5kZXgBAdQMAwIAAAAAAAAAAwOhYwEEAAAAAA=='],
  [
    'an array',
    ['one', { two: 2 }],
    'RgAAAAGDpGtpbmSldmFsdWWobGFzdFRlcm0DqWxhc3RJbmRleAEB1AwBAgAAAAAAAAACo29uZdQMAAQCAAAAAQAAAAGjdHdvAgQAAAAA',
  ],
  ['a text', 'text', 'KAAAAAGDpGtpbmSldmFsdWWobGFzdFRlcm0DqWxhc3RJbmRleAEBpHRleHQAAAAA'],
];

/** `{ total: 7, byKey: { b, a } }`, where `a` and `b` are one object. */
const RECORDED_TWICE =
  'aAAAAAGDpGtpbmSldmFsdWWobGFzdFRlcm0DqWxhc3RJbmRleAEB1AwAAgAAAAAAAAACpXRvdGFsB6VieUtledQMAAQCAAAAAQAAAAKhYtQMAKFh1gQAAAACBAIAAAACAAAAAaVjb3VudAEEAAAAAA==';

/** The parts `{ part: 1 }` and `[2, 'two']`. */
const RECORDED_PARTS = 'MgAAAAGDpGtpbmSmY3VzdG9tqGxhc3RUZXJtA6lsYXN0SW5kZXgBAYGkcGFydAEBkgKjdHdvAAAAAA==';

describe('the format zlayer-mem-state/1', () => {
  for (const [name, state, base64] of RECORDED) {
    test(`restores the golden snapshot of ${name}`, async () => {
      const machine = await open({ initialState: () => emptyLike(state), apply: () => null });
      await machine.restore(META, 'zlayer-mem-state/1', recorded(base64));
      assert.deepEqual(ordered(machine.state), ordered(state));
      assert.deepEqual(machine.applied().lastApplied, META.lastLogId);
    });
  }

  test('restores a golden snapshot with a shared reference', async () => {
    const machine = await open({
      initialState: (): { total?: number; byKey?: Record<string, object> } => ({}),
      apply: () => null,
    });
    await machine.restore(META, 'zlayer-mem-state/1', recorded(RECORDED_TWICE));
    assert.deepEqual(machine.state, { total: 7, byKey: { b: { count: 1 }, a: { count: 1 } } });
    assert.equal(machine.state.byKey?.['a'], machine.state.byKey?.['b']);
  });

  test('restores a golden snapshot with custom parts', async () => {
    const machine = await open<unknown[]>({
      initialState: () => [],
      apply: () => null,
      snapshot: (state) => state,
      restore: async (parts) => {
        const state: unknown[] = [];
        for await (const part of parts) {
          state.push(part);
        }
        return state;
      },
    });
    await machine.restore(META, 'zlayer-mem-state/1', recorded(RECORDED_PARTS));
    assert.deepEqual(machine.state, [{ part: 1 }, [2, 'two']]);
  });

  for (const [name, state] of Object.entries(largeStates())) {
    test(`round-trips ${name} in small frames`, async () => {
      const machine = await open<unknown>({ initialState: () => state, apply: () => null });
      const { snapshot, chunks } = await take(machine);
      const copy = await open({ initialState: () => emptyLike(state), apply: () => null });
      await restore(copy, snapshot, chunks);
      assert.deepEqual(ordered(copy.state), ordered(state));
      const longest = Math.max(...frames(chunks).map((frame) => frame.byteLength));
      assert.ok(longest < 60_000, `a frame of ${longest} bytes`);
    });
  }

  test('round-trips large custom parts', async () => {
    const parts = ['first', new Map(numbers(8_000).map((number) => [number, [number]])), 'last'];
    const machine = await open<unknown[]>({
      initialState: () => [],
      apply: () => null,
      snapshot: () => parts,
      restore: async (given) => {
        const state: unknown[] = [];
        for await (const part of given) {
          state.push(part);
        }
        return state;
      },
    });
    const { snapshot, chunks } = await take(machine);
    await restore(machine, snapshot, chunks);
    assert.deepEqual(machine.state, parts);
  });

  test('preserves a shared reference within a large value', async () => {
    const byNumber = numbers(8_000).map((number) => ({ number }));
    const state = { byNumber, byName: new Map(byNumber.map((item) => [`name ${item.number}`, item])) };
    const options = { initialState: () => state, apply: () => null };
    const { snapshot, chunks } = await take(await open(options));
    const copy = await open({ ...options, initialState: () => ({ byNumber: [], byName: new Map() }) });
    await restore(copy, snapshot, chunks);
    assert.equal(copy.state.byNumber.length, 8_000);
    for (const [number, item] of copy.state.byNumber.entries()) {
      assert.equal(copy.state.byName.get(`name ${number}`), item);
    }
  });

  test('rejects an unsupported value inside a large value, and names its path', async () => {
    const fields = numbers(8_000).map((number): [string, unknown] => [`field ${number}`, number]);
    const frozen = Object.defineProperty({ b: 1 }, 'a', { value: 1, enumerable: true });
    const memory = new ArrayBuffer(8);
    const states: readonly (readonly [state: unknown, message: RegExp])[] = [
      [{ deep: { list: [...fields, () => 1] } }, /state\.deep\.list\[8000\]': a function/],
      [
        { deep: new Map([...fields, ['m', new (class Money {})()]]) },
        /deep\.values\(\)\[8000\]': an instance of Money/,
      ],
      [
        {
          list: numbers(9),
          get total() {
            return 1;
          },
        },
        /state': a getter or setter 'total'/,
      ],
      [{ a: Object.defineProperty({}, 'b', { value: 1 }) }, /state\.a': a non-enumerable property 'b'/],
      [{ frozen }, /state\.frozen': a read-only or non-configurable property 'a'/],
      [[{ m: 'ada@home'.match(/@(?<host>.*)/) }], /state\[0\]\.m': Array with an extra property 'groups'/],
      [{ seats: Object.assign([], { 3: 'ada', [-1]: 'bob' }) }, /state\.seats': Array with an extra property '-1'/],
      [{ all: new Uint8Array(memory), word: new Uint32Array(memory, 4) }, /state\.word': a Uint32Array that shares/],
    ];
    for (const [state, message] of states) {
      const machine = await open<unknown>({ initialState: () => state, apply: () => null });
      const view = await machine.snapshot();
      await assert.rejects(() => collect(view), { code: 'SNAPSHOT', message });
      assert.deepEqual(await machine.apply([put(1, 'a', 1)]), [null]);
    }
  });

  test('round-trips frozen objects, distant references and very deep nesting', async () => {
    const [list, last]: [unknown[], unknown[]] = [[], []];
    let innermost = list;
    for (let depth = 0; depth < 100_000; depth += 1) {
      innermost = innermost[0] = [];
    }
    innermost.push(list, last);
    const memory = new ArrayBuffer(8);
    const state = {
      list,
      last,
      frozen: Object.freeze({ a: Object.freeze(withHole()) }),
      many: Object.freeze(numbers(1000)),
      sealed: Object.seal(new Map([['a', 1]])),
      fixed: Object.preventExtensions({ a: 1 }),
      proto: JSON.parse('{"__proto__":1}'),
      views: [new Uint8Array(memory, 0, 4), new Uint8Array(memory, 4)],
    };
    const machine = await open<unknown>({ initialState: () => state, apply: () => null });
    const { snapshot, chunks } = await take(machine);
    await restore(machine, snapshot, chunks);
    assert.notEqual(machine.state, state);
    // Views are compared by content only, because each now has its own buffer.
    expectSameValue(machine.state, state);
  });

  test('rejects a snapshot that has no state or two states after its header', async () => {
    const machine = await open<unknown>({ initialState: () => null, apply: () => null });
    const { snapshot, chunks } = await take(machine);
    // The snapshot is one frame between its length and an empty frame. It ends with the state, `null`.
    const frame = Buffer.concat(chunks).subarray(4, -4);
    const state = Buffer.of(0x01, 0xc0);
    for (const content of [frame.subarray(0, -state.length), Buffer.concat([frame, state])]) {
      const bytes = Buffer.concat([Buffer.alloc(4), content, Buffer.alloc(4)]);
      bytes.writeUInt32LE(content.length);
      await assert.rejects(restore(machine, snapshot, [bytes]), { code: 'SNAPSHOT', message: /exactly one state/ });
    }
  });

  test('rejects corrupt bytes only with a SnapshotError, and keeps the state', async () => {
    const states = [null, [new Map([['a', { b: withHole() }]]), numbers(200)], Object.freeze({ a: new Set([1n]) })];
    for (const state of states) {
      const machine = await open<unknown>({ initialState: () => state, apply: () => null });
      const { snapshot, chunks } = await take(machine);
      const good = Buffer.concat(chunks);
      for (let at = 0; at < good.byteLength; at += 3) {
        const corrupt = Uint8Array.from(good);
        corrupt[at] = (corrupt[at] ?? 0) ^ (1 << (at % 8));
        const before = machine.state;
        await restore(machine, snapshot, [corrupt]).catch((error: unknown) => {
          assert.ok(error instanceof SnapshotError, String(error));
          assert.equal(machine.state, before);
        });
      }
    }
  });
});

/** Each of these states needs many frames. */
function largeStates(): Readonly<Record<string, unknown>> {
  const items = numbers(8_000).map((number) => ({ number, list: [number, null] }));
  const pairs = items.map((item, number): [unknown, unknown] => [`key ${number}`, item]);
  return {
    'an array': items,
    'a plain object': Object.fromEntries(pairs.map(([key, item]) => [String(key), item])),
    'an object of containers': {
      count: 1,
      map: new Map(pairs),
      set: new Set(items.map(({ number }) => number)),
      items: [7],
    },
    'a Map of large values': new Map<unknown, unknown>([
      ['first', 1],
      ['array', items],
      [{ key: 1 }, new Map(pairs)],
      [undefined, new Set(pairs.map(([key]) => key))],
      ['last', 1],
    ]),
    'a Set of large members': new Set<unknown>(['first', items, 'between', new Map(pairs), 'last']),
    'containers deep inside': { a: [{ b: new Map([['c', new Set([[items]])]]) }], d: {} },
    'an array of many small containers': pairs.map((pair) => new Map([pair])),
  };
}

function withHole(): unknown[] {
  return Object.assign([1], { 2: 3 });
}

function numbers(count: number): number[] {
  return Array.from({ length: count }, (_, number) => number);
}

function emptyLike(state: unknown): unknown {
  if (state instanceof Map) {
    return new Map();
  }
  return state instanceof Set ? new Set() : [];
}

async function* recorded(base64: string): AsyncGenerator<Uint8Array, void> {
  yield Buffer.from(base64, 'base64');
}

/** Splits a snapshot into its frames. */
function frames(chunks: readonly Uint8Array[]): Buffer[] {
  const bytes = Buffer.concat(chunks);
  const found: Buffer[] = [];
  for (let start = 0; start < bytes.byteLength; start += 4 + bytes.readUInt32LE(start)) {
    found.push(bytes.subarray(start + 4, start + 4 + bytes.readUInt32LE(start)));
  }
  return found;
}

/** Converts containers to arrays, because `deepEqual` ignores the order within a Map, a Set or an object. */
function ordered(value: unknown): unknown {
  if (value instanceof Map) {
    return ['Map', [...value].map(([key, item]) => [key, ordered(item)])];
  }
  if (value instanceof Set) {
    return ['Set', [...value].map(ordered)];
  }
  if (Array.isArray(value)) {
    return value.map(ordered);
  }
  const isPlain = typeof value === 'object' && value !== null && Object.getPrototypeOf(value) === Object.prototype;
  return isPlain ? ['object', Object.entries(value).map(ordered)] : value;
}
