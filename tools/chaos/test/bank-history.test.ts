import assert from 'node:assert/strict';
import { devNull } from 'node:os';
import { test } from 'node:test';
import { workload } from '../sqlite/workload.ts';

const TRANSFER = { type: 'write', method: 'statement', source: 0, target: 1, amount: 1 } as const;

/** Checks a transfer with an unknown outcome, one that returns `number`, a count, and the final list. */
function verdictOf(number: number, count: number, ids: readonly number[]): string {
  const operations = [
    { type: 'unknown', process: 'a', input: TRANSFER, callAt: 0 },
    { type: 'ok', process: 'b', input: TRANSFER, output: number, callAt: 1, returnAt: 2 },
    { type: 'ok', process: 'b', input: { type: 'count' }, output: count, callAt: 3, returnAt: 4 },
    { type: 'ok', process: 'b', input: { type: 'list' }, output: ids, callAt: 5, returnAt: 6 },
  ] as const;
  return workload.checkHistory(operations, { violationFile: devNull, limitMs: 60_000 }).verdict;
}

test('the bank accepts a transfer with an unknown outcome at any later time, or never', () => {
  const verdicts = [verdictOf(2, 2, [0, 1]), verdictOf(1, 1, [1, 0]), verdictOf(1, 1, [1])];
  assert.deepEqual(verdicts, Array(3).fill('linearizable'));
});

test('the bank rejects a stale count, a changed order and a lost transfer', () => {
  const verdicts = [verdictOf(2, 1, [0, 1]), verdictOf(2, 2, [1, 0]), verdictOf(1, 1, [0])];
  assert.deepEqual(verdicts, Array(3).fill('violation'));
});
