import assert from 'node:assert/strict';
import { test } from 'node:test';
import { systemTimers } from 'zlayer-consensus/toolkit';
import { inSteps } from '../src/catalogue/scan.ts';

test('a scan of many groups yields each of them once, and lets the event loop run meanwhile', async () => {
  const ids = Array.from({ length: 4500 }, (_, id) => id);
  const seen: number[] = [];
  const seenInNextTurn = new Promise<number>((resolve) => setImmediate(() => resolve(seen.length)));
  for await (const step of inSteps(ids, systemTimers)) {
    seen.push(...step);
  }
  assert.deepEqual(seen, ids);
  assert.ok((await seenInNextTurn) < ids.length);
});
