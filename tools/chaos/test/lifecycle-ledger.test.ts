import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Ledger } from '../lifecycle/ledger.ts';

/** Write 0 was acknowledged at 10 ms and write 1 at 20 ms, write 2 was refused, and write 3 has no outcome. */
function newLedger(): Ledger {
  const ledger = new Ledger();
  ledger.end(ledger.begin(), 'ok', 10);
  ledger.end(ledger.begin(), 'ok', 20);
  ledger.end(ledger.begin(), 'failed', 30);
  ledger.begin();
  return ledger;
}

test('a state must have each write that was acknowledged before its time exactly once', () => {
  const ledger = newLedger();
  ledger.check('a backup', [0], 15);
  ledger.check('a pod', [0, 1, 3], 40);
  assert.throws(() => ledger.check('a backup', [0], 21), /acknowledged and lost: operations 1$/);
  assert.throws(() => ledger.check('a pod', [0, 1, 3, 3], 40), /more than once/);
  assert.throws(() => ledger.check('a pod', [0, 1, 2], 40), /reported as failed/);
});

test('after a restore, the restored writes must stay, and the others must not return', () => {
  const ledger = newLedger();
  ledger.resetTo([0, 3]);
  ledger.check('a pod', [0, 3], 40);
  assert.throws(() => ledger.check('a pod', [0], 40), /lost: operations 3$/);
  assert.throws(() => ledger.check('a pod', [0, 1, 3], 40), /reported as failed: operations 1$/);
});
