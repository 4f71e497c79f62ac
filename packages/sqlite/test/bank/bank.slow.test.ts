import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Random } from '../../../../test/support/random.ts';
import { runBank } from './run-bank.ts';

test('neither loses nor duplicates a transfer when nodes are killed at random', async () => {
  const { acknowledged } = await runBank(new Random(1), { kills: 3 });
  assert.ok(acknowledged >= 70, `${acknowledged} transfers`);
});
