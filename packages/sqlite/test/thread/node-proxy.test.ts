import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NodeProxy } from '../../src/node/thread/node-proxy.ts';

const SENT = { ready: true, reasons: [] };
const ASKED = { ready: false, reasons: [] };

test('health() waits for the consensus thread only if its last report is old, or may be outdated', async (t) => {
  let nowMs = 0;
  t.mock.method(performance, 'now', () => nowMs);
  const proxy = new NodeProxy({ id: 1, address: 'a:1' });
  const node = proxy.connect({ call: async () => undefined, callSync: () => ASKED } as never);
  const { signal } = new AbortController();
  const outdate = [
    () => {
      nowMs += 1001;
    },
    () => node.drain(),
    () => proxy.handlers.emit(signal, { type: 'role-changed' }),
  ];
  for (const step of outdate) {
    await proxy.handlers.saveHealth(signal, SENT);
    assert.deepEqual(node.health(), SENT);
    await step();
    assert.deepEqual(node.health(), ASKED);
  }
});
