import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TenantWatch } from '../../src/tenant/tenant-watch.ts';

test('an aborted watch leaves its handle, even if it is never iterated', async (t) => {
  const controller = new AbortController();
  const onEnd = t.mock.fn();
  const subscribe = async () => ({ changes: (async function* () {})(), release: () => undefined });
  const { changes } = new TenantWatch(0, controller.signal, { subscribe, onEnd });
  controller.abort(new Error('aborted'));
  assert.equal(onEnd.mock.callCount(), 1);
  await assert.rejects(changes.next(), controller.signal.reason);
});
