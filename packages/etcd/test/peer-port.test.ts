import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KeysClient } from 'zlayer-coordination';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { startMember } from './support/start-member.ts';

test('the peer port serves no keys to a client', async (t) => {
  const [peer = ''] = await freeAddresses(1);
  const member = await startMember(t, { advertisePeerUrl: `http://${peer}` });
  await member.keys.put('secret', 'private');
  await using client = new KeysClient({ endpoints: [peer] });
  const denied = { code: 'PERMISSION_DENIED', message: /serves no keys/ };
  await assert.rejects(client.get('secret'), denied);
  await assert.rejects(client.put('secret', 'overwritten'), denied);
  await assert.rejects(async () => {
    for await (const _ of await client.watch('secret', { fromRevision: 1 })) {
      break;
    }
  }, denied);
  assert.equal((await member.keys.get('secret'))?.value.toString(), 'private');
});
