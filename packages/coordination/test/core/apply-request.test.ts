import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { checkClientRequest, checkRequest, KEY_BYTES_MAX, LEASE_TTL_MS_MAX } from '../../src/core/check-request.ts';
import type {
  Operation,
  RangeRequest,
  SingleRequest,
  SingleResponse,
  TransactionRequest,
} from '../../src/core/requests.ts';
import { runRange } from '../../src/core/run-range.ts';
import { type Counters, LAYOUT, StateReader } from '../../src/core/state.ts';
import type { ReadTables } from '../../src/core/tables.ts';
import { MemoryTables } from '../../src/state-machine/memory-tables.ts';
import { applyRequest } from '../support/apply-request.ts';
import { bytes, put, shown } from '../support/bytes.ts';

/** Returns the state after the requests, all of which must succeed. */
function stateAfter(...requests: readonly SingleRequest[]): {
  readonly apply: (request: SingleRequest) => SingleResponse;
} {
  const tables = new MemoryTables();
  for (const request of requests) {
    assert.notEqual(applyRequest(tables, request).type, 'rejected');
  }
  return { apply: (request) => applyRequest(tables, request) };
}

const range = (key: string, end?: string, options: Partial<RangeRequest> = {}): RangeRequest => ({
  type: 'range',
  key: bytes(key),
  ...(end === undefined ? {} : { end: bytes(end) }),
  ...options,
});

const transaction = (success: readonly Operation[], failure: readonly Operation[] = []): TransactionRequest => ({
  type: 'transaction',
  compare: [],
  success,
  failure,
});

const remove = (key: string, end?: string): Operation => ({ ...range(key, end), type: 'delete' });
const ALL = '\0';

describe('revisions', () => {
  test('start at 1 and increase with each request that changes a key', () => {
    const state = stateAfter();
    assert.deepEqual(state.apply(remove('a')), { type: 'delete', revision: 1, deleted: 0, previous: [] });
    assert.deepEqual(state.apply(put('a', '1')), { type: 'put', revision: 2, previous: null });
    const both = state.apply(transaction([put('b', '1'), put('c', '1')]));
    assert.equal(both.type === 'transaction' && both.revision, 3);
    assert.deepEqual(state.apply(transaction([range('a')])), {
      type: 'transaction',
      revision: 3,
      succeeded: true,
      responses: [state.apply(range('a'))],
    });
  });

  test('restart for a key that is deleted and created again', () => {
    const state = stateAfter(put('a', '1'), put('a', '2'), remove('a'), put('a', '3'), put('a', '4'));
    const [now] = keyValues(state.apply(range('a')));
    assert.deepEqual([now?.createRevision, now?.modRevision, now?.version], [5, 6, 2]);
    const [then] = keyValues(state.apply(range('a', undefined, { revision: 3 })));
    assert.deepEqual([then?.createRevision, then?.modRevision, then?.version], [2, 3, 2]);
    assert.deepEqual(shown(state.apply(range('a', undefined, { revision: 4 }))), []);
  });

  test('can be read until they are compacted', () => {
    const state = stateAfter(put('a', '1'), put('a', '2'), put('a', '3'), { type: 'compact', revision: 3 });
    const at = (revision: number) => shown(state.apply(range('a', undefined, { revision })));
    assert.deepEqual([at(2), at(3), at(4), at(5)], ['COMPACTED', ['a=2'], ['a=3'], 'FUTURE_REVISION']);
    assert.equal(shown(state.apply({ type: 'compact', revision: 3 })), 'COMPACTED');
    assert.equal(shown(state.apply({ type: 'compact', revision: 5 })), 'FUTURE_REVISION');
  });

  test('are swept incrementally by the requests after a compaction', () => {
    const tables = new MemoryTables();
    for (let count = 0; count < 500; count += 1) {
      applyRequest(tables, put('a', `${count}`));
    }
    applyRequest(tables, { type: 'compact', revision: 501 });
    const sweptRevisions = Array.from({ length: 130 }, () => {
      applyRequest(tables, range('a'));
      return tables.table<string, Counters>('counters').get(LAYOUT)?.[2];
    });
    // Each sweep resumes where the previous one stopped, because searching for that position would be slow.
    assert.deepEqual(sweptRevisions.slice(0, 3), [9, 13, 17]);
    assert.equal(sweptRevisions.at(-1), 501);
    const rowsOf = (name: string) => [...tables.table(name).range()].length;
    assert.deepEqual(['keys', 'past', 'changes'].map(rowsOf), [1, 0, 2], 'the value, and the one before for watchers');
  });

  test('leave one value per key after a compaction', () => {
    const tables = new MemoryTables();
    for (let count = 0; count < 3000; count += 1) {
      const busy = count % 7 === 0 ? remove('busy') : put('busy', `${count}`);
      applyRequest(
        tables,
        count % 100 === 0 ? transaction([put('busy', ''), put(`still ${count}`, `${count}`)]) : busy,
      );
    }
    applyRequest(tables, remove('busy'));
    const { revision } = new StateReader(tables);
    applyRequest(tables, put('last', ''));
    applyRequest(tables, { type: 'compact', revision: revision + 1 });
    for (let count = 0; count < revision; count += 1) {
      applyRequest(tables, range('a'));
    }
    const rowsOf = (name: string) => [...tables.table(name).range()].length;
    assert.deepEqual(['keys', 'past', 'changes'].map(rowsOf), [31, 0, 31]);
    assert.deepEqual(shown(applyRequest(tables, range('still 100'))), ['still 100=100']);
    assert.ok([...tables.chunks()].filter(([name]) => name === 'changes').length <= 2);
  });

  test('report a missing value as local corruption, not as a rejection', () => {
    const tables = new MemoryTables();
    applyRequest(tables, put('a', '1'));
    tables.table('changes').remove([2, 0]);
    assert.throws(() => applyRequest(tables, range('a')), { code: 'CORRUPTION', message: /errors\.md#corruption/ });
  });

  test('return the right history for keys with many versions and deletions', () => {
    const state = stateAfter();
    const seen = Array.from({ length: 150 }, (_, count) => {
      const key = count % 3 === 0 ? 'a' : 'b';
      state.apply(count % 37 === 36 ? remove(key) : put(key, `${count}`));
      return [range('a'), range('b'), range('a', ALL)].map((request) => ({
        request: { ...request, revision: count + 2 },
        expected: keyValues(state.apply(request)),
      }));
    });
    for (const { request, expected } of seen.flat()) {
      assert.deepEqual(keyValues(state.apply(request)), expected);
    }
  });
});

describe('ranges', () => {
  const state = stateAfter(...['a', 'a\0', 'a\xff', 'b', '\xff'].map((key) => put(key, '')));
  const keysIn = (...given: Parameters<typeof range>) =>
    keyValues(state.apply(range(...given))).map(({ key }) => Buffer.from(key).toString('latin1'));

  test('cover one key without an end, and are unbounded if the end is a zero byte', () => {
    assert.deepEqual(keysIn('a'), ['a']);
    assert.deepEqual(keysIn('a', 'b'), ['a', 'a\0', 'a\xff']);
    assert.deepEqual(keysIn('b', ALL), ['b', '\xff']);
    assert.deepEqual(keysIn(ALL, ALL), ['a', 'a\0', 'a\xff', 'b', '\xff']);
    assert.deepEqual(keysIn('b', 'b'), []);
  });

  test('count the keys beyond the limit on request', () => {
    const response = state.apply(range('a', 'b', { limit: 2, withCount: true }));
    assert.ok(response.type === 'range');
    assert.deepEqual([response.keyValues.length, response.count, response.hasMore], [2, 3, true]);
    const exact = state.apply(range('a', 'b', { limit: 3 }));
    assert.ok(exact.type === 'range');
    assert.deepEqual([exact.count, exact.hasMore], [null, false]);
  });

  test('scan only one key beyond their limit', () => {
    const tables = new MemoryTables();
    for (const key of 'abcdef') {
      applyRequest(tables, put(key, ''));
    }
    let reads = 0;
    class WatchedReader extends StateReader {
      override *visit(...given: Parameters<StateReader['visit']>): ReturnType<StateReader['visit']> {
        for (const each of super.visit(...given)) {
          reads += 1;
          yield each;
        }
      }
    }
    const { keyValues } = runRange(new WatchedReader(tables), range(ALL, ALL, { limit: 2 }));
    assert.deepEqual([keyValues.length, reads], [2, 3]);
  });

  test('scan only one key beyond their limit at a past revision, regardless of deletions', () => {
    const tables = new MemoryTables();
    const keys = [...'abcdefghijklmnopqrstuvwxyz'];
    for (const request of [...keys.map((key) => put(key, '')), remove(ALL, ALL), ...keys.map((key) => put(key, ''))]) {
      applyRequest(tables, request);
    }
    const { revision } = new StateReader(tables);
    applyRequest(tables, put('z', 'later'));
    let reads = 0;
    const table = (name: string) => {
      const rows = tables.table(name);
      const counted = function* (...given: Parameters<typeof rows.range>) {
        for (const row of rows.range(...given)) {
          reads += 1;
          yield row;
        }
      };
      return { ...rows, range: counted };
    };
    // Safe: the wrapper returns the same tables.
    const { keyValues } = runRange(new StateReader({ table } as ReadTables), range(ALL, ALL, { limit: 2, revision }));
    assert.equal(keyValues.length, 2);
    assert.ok(reads <= 8, `${reads} rows were read`);
  });

  test('are sorted before the limit is applied', () => {
    assert.deepEqual(keysIn(ALL, ALL, { sortBy: 'modRevision', isDescending: true, limit: 2 }), ['\xff', 'b']);
  });
});

describe('transactions', () => {
  test('evaluate all comparisons, including nested ones, on the state before the transaction', () => {
    const isNew = { key: bytes('a'), field: 'version', is: '=', operand: 0 } as const;
    const nested = { ...transaction([put('b', 'new')], [put('b', 'old')]), compare: [isNew] };
    const state = stateAfter(transaction([put('a', '1'), nested]));
    assert.deepEqual(shown(state.apply(range(ALL, ALL))), ['a=1', 'b=new']);
  });

  test('fail value comparisons for a missing key', () => {
    const compare = [{ key: bytes('a'), field: 'value', is: '!=', operand: bytes('x') } as const];
    const response = stateAfter().apply({ ...transaction([]), compare });
    assert.equal(response.type === 'transaction' && response.succeeded, false);
  });

  test('are rejected atomically', () => {
    const state = stateAfter(put('a', '1'));
    for (const [operation, code] of [
      [put('c', '', 5n), 'LEASE_NOT_FOUND'],
      [{ ...put('c', ''), value: null }, 'KEY_NOT_FOUND'],
      [range('a', undefined, { revision: 3 }), 'FUTURE_REVISION'],
    ] as const) {
      assert.equal(shown(state.apply(transaction([put('b', '1'), remove('a'), operation]))), code);
    }
    assert.deepEqual(shown(state.apply(range(ALL, ALL))), ['a=1']);
  });

  test('must not change a key twice', () => {
    const rejected = [
      [put('a', '1'), put('a', '2')],
      [put('b', '1'), remove('a', 'c')],
      [remove('a', ALL), transaction([put('b', '1')])],
      [transaction([put('a', '1')]), transaction([remove('a')])],
    ];
    for (const operations of rejected) {
      assert.equal(shown(stateAfter().apply(transaction(operations))), 'DUPLICATE_KEY');
    }
    stateAfter(transaction([transaction([put('a', '1')], [put('a', '2')]), remove('b', 'd'), remove('c', 'e')]));
  });
});

describe('leases', () => {
  const grant = (lease: bigint): SingleRequest => ({ type: 'grant', lease, ttlMs: 1000 });

  test('delete all attached keys in one revision when revoked', () => {
    const largest = 2n ** 63n - 1n;
    const state = stateAfter(
      ...[grant(largest), grant(largest - 1n), put('a', '', largest), put('b', '', largest), put('c', '', largest)],
      ...[put('b', '', largest - 1n), put('c', ''), put('d', '', largest), remove('d'), put('d', '')],
    );
    assert.deepEqual(state.apply({ type: 'revoke', lease: largest }), { type: 'done', revision: 10 });
    assert.deepEqual(shown(state.apply(range(ALL, ALL))), ['b=', 'c=', 'd=']);
    assert.equal(shown(state.apply({ type: 'revoke', lease: largest })), 'LEASE_NOT_FOUND');
    assert.equal(shown(state.apply(grant(largest - 1n))), 'LEASE_EXISTS');
  });

  test('stay attached to a key when a put keeps the lease', () => {
    const state = stateAfter(grant(-1n), put('a', '1', -1n), { ...put('a', '2'), lease: null });
    assert.deepEqual(keyValues(state.apply(range('a')))[0]?.lease, -1n);
    state.apply({ type: 'revoke', lease: -1n });
    assert.deepEqual(shown(state.apply(range('a'))), []);
  });
});

test('rejects each kind of invalid request with its own code', () => {
  const long = 'x'.repeat(KEY_BYTES_MAX + 1);
  const reads = (length: number) => Array.from({ length }, () => range('a'));
  const bad: readonly (readonly [SingleRequest, string])[] = [
    [put('', '1'), 'EMPTY_KEY'],
    [put(long, '1'), 'KEY_TOO_LONG'],
    [{ type: 'delete', key: Buffer.alloc(KEY_BYTES_MAX / 2 + 2, 0xff) }, 'KEY_TOO_LONG'],
    [range('b', 'a'), 'INVERTED_RANGE'],
    [{ type: 'grant', lease: 1n, ttlMs: LEASE_TTL_MS_MAX + 1 }, 'TTL_TOO_LONG'],
    [{ type: 'grant', lease: 2n ** 63n, ttlMs: 1 }, 'MALFORMED'],
    [range('a', undefined, { revision: 2 ** 53 }), 'MALFORMED'],
    [transaction([...reads(99), transaction(reads(29))]), 'TOO_MANY_OPERATIONS'],
  ];
  for (const [request, code] of bad) {
    assert.throws(() => checkRequest(request), { name: 'CoordinationError', code });
  }
  checkRequest(transaction([...reads(99), transaction(reads(28))]));
  // A log entry can decode to anything.
  for (const request of [null, {}, { type: 'put', key: 'a' }, { type: 'transaction', compare: [null] }]) {
    assert.equal(shown(applyRequest(new MemoryTables(), request as unknown as SingleRequest)), 'MALFORMED');
  }
});

test('rejects a grant whose put has no bytes as its value', () => {
  const grantWithText = { type: 'grant', lease: 1n, ttlMs: 1000, put: { key: Buffer.from('a'), value: 'text' } };
  assert.throws(() => checkRequest(grantWithText as unknown as SingleRequest), { code: 'MALFORMED' });
});

test("limits a client's request to 32 MiB, counting a shared buffer each time it occurs", () => {
  const value = Buffer.alloc(1024 * 1024);
  const puts = (length: number) => transaction(Array.from({ length }, (_, n) => ({ ...put(`${n}`, ''), value })));
  checkClientRequest(puts(31));
  assert.throws(() => checkClientRequest(puts(33)), { code: 'TOO_MANY_OPERATIONS', message: /bytes in all/ });
});

test('limits the total of nested operations before a proposal, but still applies a larger entry', () => {
  const nest = (count: number, operation: Operation) => transaction(new Array(count).fill(operation));
  // 32 + 32 * 31 + 32 * 31 * 32 = 32,768
  const largest = nest(32, nest(31, nest(32, remove('a'))));
  checkRequest(transaction([], [largest]));
  const larger = transaction([nest(1, remove('a'))], [largest]);
  assert.throws(() => checkRequest(larger), { code: 'TOO_MANY_OPERATIONS', message: /more than 32768/ });
  assert.equal(applyRequest(new MemoryTables(), larger).type, 'transaction');
  checkRequest(nest(32_769, range('a')), { operationsMax: 32_769 });
});

function keyValues(response: SingleResponse) {
  assert.ok(response.type === 'range');
  return response.keyValues;
}

test('replaces a setting only at its current version, and creates no revision', () => {
  const tables = new MemoryTables();
  const set = (version: number, value: string) => applyRequest(tables, { type: 'setting', name: 'a', version, value });
  assert.deepEqual(set(0, 'first'), { type: 'done', revision: 1 });
  assert.deepEqual([set(0, 'late').type, set(1, 'second').type], ['rejected', 'done']);
  assert.deepEqual(new StateReader(tables).setting('a'), { version: 2, value: 'second' });
});

test('rejects a request that was made under earlier settings, and changes nothing', () => {
  const tables = new MemoryTables();
  applyRequest(tables, { type: 'setting', name: 'a', version: 0, value: 1 });
  const putAt = (settingsVersion: number) => applyRequest(tables, { ...put('key', 'value'), settingsVersion });
  assert.partialDeepStrictEqual(putAt(0), { type: 'rejected', code: 'SETTING_CHANGED' });
  assert.partialDeepStrictEqual(putAt(1), { revision: 2 });
});

test('deletes compacted history in bounded steps on request', () => {
  const tables = new MemoryTables();
  for (let i = 0; i < 1500; i += 1) {
    applyRequest(tables, put('a', `${i}`));
  }
  applyRequest(tables, { type: 'compact', revision: 1501 });
  const sweep = () => {
    applyRequest(tables, { type: 'sweep', includesPrevious: true });
    return new StateReader(tables).hasUnsweptHistory;
  };
  assert.deepEqual([sweep(), sweep()], [true, false]);
  assert.equal([...tables.table('changes').range()].length, 1);
});

test('deletes the values that the compaction revision has deleted on request, and its deletions later', () => {
  for (const keysPerStep of [1, 1000]) {
    const tables = new MemoryTables();
    const after = (...requests: readonly SingleRequest[]) => {
      for (const request of requests) {
        assert.notEqual(applyRequest(tables, request).type, 'rejected');
      }
      const changeCount = [...tables.table('changes').range()].length;
      return [changeCount, new StateReader(tables).hasPreviousOf(4)];
    };
    after(put('a', '1'), put('b', '2'), { type: 'delete', key: bytes('a'), end: bytes('c') });
    assert.deepEqual(after({ type: 'compact', revision: 4 }, { type: 'sweep' }), [4, true]);
    assert.deepEqual(after({ type: 'sweep', includesPrevious: true, keysPerStep }), [keysPerStep === 1 ? 3 : 2, false]);
    assert.deepEqual(after(put('c', '3'), { type: 'compact', revision: 5 }), [1, false]);
    assert.deepEqual([...tables.table('past').range()], []);
  }
});

test('imports keys only into a new store, where they behave like any others', () => {
  const tables = new MemoryTables();
  const apply = (request: SingleRequest) => applyRequest(tables, request);
  const a = { key: bytes('a'), value: bytes('1'), createRevision: 3, modRevision: 9, version: 8, lease: 0n };
  const importing = (...keys: readonly (typeof a)[]) => {
    const response = apply({ type: 'import', revision: 100, keys: keys.map((each) => ({ ...each, subRevision: 2 })) });
    return response.type === 'rejected' ? response.code : response.type;
  };
  const b = { ...a, key: bytes('b'), modRevision: 10 };
  assert.deepEqual(
    [importing(a, a), importing({ ...a, lease: 7n }), importing({ ...a, modRevision: 100 }), importing(a)],
    ['DUPLICATE_KEY', 'LEASE_NOT_FOUND', 'MALFORMED', 'done'],
  );
  assert.equal(importing({ ...b, modRevision: 9 }), 'DUPLICATE_KEY');
  apply(put('a', '2'));
  assert.equal(importing(b), 'MALFORMED');
  const at = (revision: number) => runRange(new StateReader(tables), range('a', 'c', { revision })).keyValues;
  assert.deepEqual([at(100), at(101)], [[a], [{ ...a, value: bytes('2'), modRevision: 101, version: 9 }]]);
  apply(put('c', ''));
  apply({ type: 'compact', revision: 102 });
  assert.equal([...tables.table('changes').range()].length, 2);
});

test('rejects an import that would bring back the keys of an unfinished deletion', () => {
  const { apply } = stateAfter(put('a', ''), put('b', ''));
  apply({ type: 'delete', key: bytes('a'), end: bytes('c'), keysPerStep: 1 });
  apply({ type: 'compact', revision: 4 });
  assert.equal(apply({ type: 'import', revision: 4, keys: [] }).type, 'rejected');
  assert.deepEqual(apply(range('a', 'c')), { type: 'range', revision: 4, keyValues: [], count: null, hasMore: false });
});

test('an entry of release 0.6.0 whose operation has the field steps keeps its effect', () => {
  const operation = { ...range('a'), steps: [put('b', '1')] };
  assert.deepEqual(shown(stateAfter(transaction([operation])).apply(range('b'))), ['b=1']);
});
