import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Operation } from 'zlayer-consensus-testing/linearizability';
import type { KeyInput, KeyOutput } from '../keys/operations.ts';
import { checkLedger, describeLedger } from '../run/state-checks.ts';

const put: KeyInput = { type: 'put', key: 'a', value: 1 };
const call = { process: 'c1', callAt: 0 };
const operations: readonly Operation<KeyInput, KeyOutput>[] = [
  { ...call, type: 'ok', input: put, output: null, returnAt: 1 },
  { ...call, type: 'failed', input: put, returnAt: 1 },
  { ...call, type: 'unknown', input: put },
  { ...call, type: 'ok', input: { type: 'get', key: 'a' }, output: 1, returnAt: 1 },
];

describe('checkLedger', () => {
  test('accepts acknowledged writes that were applied once, and unknown writes that were applied at most once', () => {
    for (const ledger of [
      [[0, 1]],
      [
        [0, 1],
        [2, 1],
      ],
    ] as const) {
      const found = checkLedger(operations, ledger);
      assert.equal(found.acknowledged, 1);
      assert.deepEqual(describeLedger(found), []);
    }
  });

  test('detects a lost acknowledged write', () => {
    const found = checkLedger(operations, []);
    assert.deepEqual(found.lost, [0]);
    assert.match(describeLedger(found).join(), /1 writes were acknowledged and lost: operations 0/);
  });

  test('detects a write that was applied twice', () => {
    assert.deepEqual(checkLedger(operations, [[0, 2]]).appliedTwice, [0]);
  });

  test('detects an applied write that was reported as failed', () => {
    assert.deepEqual(
      checkLedger(operations, [
        [0, 1],
        [1, 1],
      ]).appliedThoughFailed,
      [1],
    );
  });

  test('detects a write that was never issued', () => {
    assert.deepEqual(
      checkLedger(operations, [
        [0, 1],
        [3, 1],
        [9, 1],
      ]).phantoms,
      [3, 9],
    );
  });
});
