import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RowIndex } from '../../../src/features/app/row-index.ts';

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
