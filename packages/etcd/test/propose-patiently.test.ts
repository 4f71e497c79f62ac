import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BusyError } from 'zlayer-consensus';
import { proposePatiently } from '../src/member/propose-patiently.ts';

test('a change waits while a leader hands over, and for nothing else', async () => {
  const [request, response] = [
    { type: 'revoke', lease: 1n },
    { type: 'done', revision: 1 },
  ] as const;
  let attempts = 0;
  const propose = async () => {
    attempts += 1;
    if (attempts !== 3) {
      throw new BusyError(attempts < 3 ? 'transfer' : 'maxUncommittedBytes', 'retry in a moment');
    }
    return response;
  };
  assert.equal(await proposePatiently({ propose }, request, { timeoutMs: 1000 }), response);
  await assert.rejects(proposePatiently({ propose }, request, { timeoutMs: 1000 }), { code: 'BUSY' });
  assert.equal(attempts, 4);
});
