/** The table of the methods that only hosts may call. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HostService, isHostMethod, PEER_METHODS } from '../src/host/service.ts';
import { start } from './support/releases.ts';

const CLIENT_ID = 2 ** 52;

test('a host refuses each of them to a client, and to a caller without the role peer', async () => {
  const { hosts } = await start();
  const service = new HostService(hosts.host(1).parts);
  const { signal } = new AbortController();
  const admin = { identity: { name: 'operator', role: 'admin', address: 'unknown' }, isAnonymous: false } as const;
  assert.ok(PEER_METHODS.size > 0);
  for (const method of PEER_METHODS.keys()) {
    const request = { method, body: new Uint8Array(0), timeoutMs: 1000, isUrgent: false };
    assert.ok(isHostMethod(method));
    await assert.rejects(service.handle(CLIENT_ID, request, { signal }), { code: 'PERMISSION_DENIED' }, method);
    await assert.rejects(service.handle(2, request, { signal, caller: admin }), { code: 'PERMISSION_DENIED' }, method);
  }
});
