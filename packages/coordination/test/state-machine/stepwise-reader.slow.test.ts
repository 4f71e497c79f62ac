/** No step of a large read or write may touch much more than `KEYS_PER_STEP` rows. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import { applyRequests } from '../../src/core/apply-request.ts';
import { KEYS_PER_STEP } from '../../src/core/check-request.ts';
import type { DeleteRequest, SingleRequest, TransactionRequest } from '../../src/core/requests.ts';
import { runRange } from '../../src/core/run-range.ts';
import { StateReader } from '../../src/core/state.ts';
import type { Table, TableKey, Tables } from '../../src/core/tables.ts';
import { MemoryTables } from '../../src/state-machine/memory-tables.ts';
import { StepwiseReader } from '../../src/state-machine/stepwise-reader.ts';
import { ChangeFeed } from '../../src/watch/change-feed.ts';
import { bytes, put } from '../support/bytes.ts';

const KEYS = 8000;
/** A key can take a row of a scan, a lookup of its head and a lookup of its value. */
const ROWS_MAX = 4.5 * KEYS_PER_STEP;
const RANGE = { key: bytes('k'), end: bytes('l') };
const ALL_OLD = { ...RANGE, field: 'modRevision', is: '<', operand: 2 * KEYS } as const;

/** A store with `KEYS` keys, which fails any step that reads more than `ROWS_MAX` rows. */
class Store {
  readonly tables = new MemoryTables();
  readonly #deps = {
    clock: new FakeTime(),
    timers: new FakeTime({ immediates: 'real' }),
    readState: <T>(read: (state: StateReader) => T): T => read(new StateReader(this.#limited())),
  };
  readonly reader = new StepwiseReader(this.#deps);
  readonly feed = new ChangeFeed(this.#deps);

  constructor() {
    const puts = Array.from({ length: KEYS }, (_, index) => put(`k${index}`, `${(index * 7919) % 1000}`));
    applyRequests(this.tables, puts);
  }

  apply(...requests: readonly SingleRequest[]) {
    return applyRequests(this.#limited(), requests, (state, _request, response) =>
      this.feed.onApplied(state, response),
    );
  }

  async write(request: DeleteRequest | TransactionRequest) {
    const [response] = this.apply(await this.reader.prepare(request));
    assert.ok(response?.type === 'delete' || response?.type === 'transaction');
    return await this.reader.complete(request, response);
  }

  #limited(): Tables {
    let rowCount = 0;
    const counted = <T>(row: T): T => {
      rowCount += 1;
      assert.ok(rowCount <= ROWS_MAX, 'one step has read too many rows');
      return row;
    };
    const table = <Key extends TableKey, Value>(name: string): Table<Key, Value> => {
      const rows = this.tables.table<Key, Value>(name);
      return {
        ...rows,
        get: (key) => counted(rows.get(key)),
        *range(range) {
          for (const row of rows.range(range)) {
            yield counted(row);
          }
        },
      };
    };
    return { table };
  }
}

test('reads sorted, filtered and past ranges, also in a transaction', async () => {
  const { tables, reader } = new Store();
  const state = new StateReader(tables);
  for (const fields of [
    {},
    { limit: 3 },
    { minModRevision: KEYS },
    { revision: 5000, limit: 3 },
    { isDescending: true },
  ]) {
    const request = { type: 'range', ...RANGE, withCount: true, ...fields } as const;
    assert.deepEqual(await reader.range(request), runRange(state, request));
  }
  const { keyValues } = runRange(state, { type: 'range', ...RANGE });
  const success = [{ type: 'range', ...RANGE, sortBy: 'value', limit: 2500 }] as const;
  const { responses } = await reader.readTransaction({ type: 'transaction', compare: [ALL_OLD], success, failure: [] });
  const sorted = keyValues.toSorted((left, right) => Buffer.compare(left.value, right.value)).slice(0, 2500);
  assert.deepEqual(responses, [{ type: 'range', revision: KEYS + 1, keyValues: sorted, count: null, hasMore: true }]);
});

test('compares, reads and deletes all keys in a transaction, repeats the deletion, and tells a watcher', async () => {
  const store = new Store();
  const watched = store.feed.watch({ ...RANGE, withPrevious: true }, {}).next();
  const [read, remove] = [{ type: 'range', ...RANGE } as const, { type: 'delete', ...RANGE } as const];
  const response = await store.write({
    type: 'transaction',
    compare: [ALL_OLD],
    success: [read, remove, read],
    failure: [],
  });
  const sizes =
    'responses' in response
      ? response.responses.map((each) =>
          'keyValues' in each ? each.keyValues.length : 'deleted' in each && each.deleted,
        )
      : [];
  assert.deepEqual(sizes, [KEYS, KEYS, 0]);
  assert.deepEqual(await store.write(remove), { type: 'delete', revision: KEYS + 2, deleted: 0, previous: [] });
  while (new StateReader(store.tables).deletions.length > 0) {
    store.apply({ type: 'sweep' });
  }
  assert.equal((await watched).value.events.length, KEYS);
});

test('shares one step among the deletions of a batch', () => {
  const deletes = Array.from('1234567', (digit): SingleRequest => {
    return { type: 'delete', key: bytes(`k${digit}`), end: bytes(`k${digit}z`), keysPerStep: 2 * KEYS_PER_STEP };
  });
  const responses = new Store().apply(...deletes);
  assert.equal(responses.filter((response) => 'isDeferred' in response).length, 6);
});

test('starts a read again after a compaction, unless it names its revision', async () => {
  const store = new Store();
  const [newest, named] = [0, KEYS].map((revision) => store.reader.range({ type: 'range', ...RANGE, revision }));
  store.apply({ type: 'delete', key: bytes('k0') }, { type: 'compact', revision: KEYS + 2 });
  await assert.rejects(async () => await named, { code: 'COMPACTED' });
  assert.equal((await newest)?.keyValues.length, KEYS - 1);
});

test('shares each turn of the event loop among concurrent reads, and answers a small read at once', async () => {
  const { reader } = new Store();
  const sizes: number[] = [];
  const read = async (limit: number) =>
    sizes.push((await reader.range({ type: 'range', ...RANGE, limit })).keyValues.length);
  const all = Promise.all([...Array.from({ length: 20 }, () => read(400)), read(5)]);
  const turns: number[][] = [];
  while (turns.flat().length < 21) {
    await setImmediate();
    turns.push(sizes.splice(0));
  }
  await all;
  assert.ok(turns[0]?.includes(5));
  assert.ok(turns.every((turn) => turn.filter((size) => size === 400).length <= 2));
});
