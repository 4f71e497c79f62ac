import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RowIndex } from '../../../src/features/app/row-index.ts';

/** The CPU time that it takes to add the rows in this order, and to remove them from the earliest to the latest. */
function costOf(dueTimes: readonly number[]): number {
  const rows = dueTimes.map((dueMs) => ({ key: 'key', dueMs }));
  const sorted = rows.toSorted((a, b) => a.dueMs - b.dueMs);
  const index = new RowIndex();
  const before = process.cpuUsage();
  for (const row of rows) {
    index.add(row);
  }
  for (const row of sorted) {
    index.remove(row);
  }
  const { user, system } = process.cpuUsage(before);
  return user + system;
}

test('a large backlog that was added in time order costs no more than one that was added in reverse', () => {
  const dueTimes = Array.from({ length: 200_000 }, (_, dueMs) => dueMs);
  const reversed = costOf(dueTimes.toReversed());
  const ordered = costOf(dueTimes);
  // The margin is wide: a cost that is quadratic in the number of rows is far above it.
  assert.ok(ordered < 10 * reversed, `${ordered} µs, compared with ${reversed} µs`);
});
