import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Random, TEST_SEED } from '../../../../test/support/random.ts';
import { RowIndex } from '../../src/app/row-index.ts';

test('removing the earliest row of a backlog that was added in time order moves a bounded number of items', (t) => {
  const index = new RowIndex();
  for (let dueMs = 0; dueMs < 10_000; dueMs += 1) {
    index.add({ key: 'key', dueMs });
  }
  // The mock tracker does not accept `Array.prototype`, which is an array.
  const { splice } = Array.prototype;
  const spy = t.mock.fn(splice);
  Array.prototype.splice = spy;
  try {
    index.remove({ key: 'key', dueMs: 0 });
  } finally {
    Array.prototype.splice = splice;
  }
  const lengths = spy.mock.calls.map((call) => Object(call.this).length);
  assert.ok(lengths.length > 0 && lengths.every((length) => length < 1000), String(lengths));
});

test('the rows after a time are counted and weighed across splits and removals', () => {
  const random = new Random(TEST_SEED);
  const index = new RowIndex(({ key }) => key.length);
  const rows = Array.from({ length: 3000 }, (_, at) => ({ key: `${at}`, dueMs: random.below(50) }));
  for (const row of rows) {
    index.add(row);
  }
  for (const row of rows.splice(0, 1000)) {
    index.remove(row);
  }
  for (let dueMs = -1; dueMs <= 50; dueMs += 1) {
    const later = rows.filter((row) => row.dueMs > dueMs);
    const bytes = later.reduce((sum, { key }) => sum + key.length, 0);
    assert.deepEqual(index.after(dueMs), { count: later.length, bytes });
  }
});
