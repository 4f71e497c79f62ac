import assert from 'node:assert/strict';
import { test } from 'node:test';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { SILENT } from '../../../consensus/test/support/cluster.ts';
import { prefixRange } from '../../src/client/items.ts';
import { KeysClient } from '../../src/client/keys-client.ts';
import type { ClientCall } from '../../src/client/serve-clients.ts';
import { startCoordination } from '../../src/start-coordination.ts';

test('the role read can read and watch keys, but neither change them nor renew a lease', async (t) => {
  const [address = ''] = await freeAddresses(1);
  const tokenOf = (name: string): string => `the-secret-token-of-${name}`;
  const roles = ['monitor', 'read', 'write'] as const;
  const credentials = Object.fromEntries(roles.map((role) => [role, { role, token: tokenOf(role) }]));
  const access = { authToken: tokenOf('nodes'), credentials };
  const keys = await startCoordination({
    id: 1,
    address,
    peers: [address],
    directory: null,
    logger: SILENT,
    ...access,
  });
  t.after(() => keys.shutdown());
  const connect = (role: string): KeysClient => {
    const client = new KeysClient({ endpoints: [address], authToken: tokenOf(role), timeoutMs: 60_000 });
    t.after(() => client.close());
    return client;
  };
  const [monitor, reader, writer] = [connect('monitor'), connect('read'), connect('write')];
  const fromRevision = await writer.put('jobs/1', 'ready');
  const denied = { code: 'PERMISSION_DENIED' };
  assert.equal(String((await reader.get('jobs/1'))?.value), 'ready');
  await assert.rejects(reader.put('jobs/1', 'done'), denied);
  await assert.rejects(monitor.get('jobs/1'), denied);

  // The type requires an entry for every call.
  const calls: { readonly [Type in ClientCall['type']]: readonly ['read' | 'write', ClientCall & { type: Type }] } = {
    revision: ['read', { type: 'revision' }],
    'lease-left': ['read', { type: 'lease-left', lease: 7n }],
    'when-first': ['read', { type: 'when-first', prefix: 'jobs/', key: 'jobs/1' }],
    watch: ['read', { type: 'watch', request: { ...prefixRange('jobs/'), fromRevision } }],
    renew: ['write', { type: 'renew', leases: [7n] }],
  };
  for (const [role, call] of Object.values(calls)) {
    await assert.rejects(monitor.client.call(call), denied, call.type);
    await (role === 'read' ? reader.client.call(call) : assert.rejects(reader.client.call(call), denied, call.type));
    await writer.client.call(call);
  }
});
