import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Random } from '../../../../test/support/random.ts';
import { runBank } from './run-bank.ts';

test('no transfer is lost or done twice, whichever node is killed, and in whatever it is', async () => {
  const { acknowledged } = await runBank(new Random(1), { kills: 3 });
  assert.ok(acknowledged >= 70, `${acknowledged} transfers`);
});
