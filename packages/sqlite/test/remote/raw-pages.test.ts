import assert from 'node:assert/strict';
import { test } from 'node:test';
import { msgpackCodec } from 'zlayer-consensus';
import { wrapPlain } from 'zlayer-consensus/toolkit';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { encodeRequest } from '../../../consensus/src/codec/rpc/methods.ts';
import { openStream } from '../../../consensus/test/adapters/network/http/open-stream.ts';
import { openAlone } from '../support/databases.ts';

const [authToken, token] = ['the-secret-token-of-the-nodes', 'the-secret-token-of-a-writer'];

for (const [caller, options, presented] of [
  ['a credential', { authToken, credentials: { writer: { role: 'write', token } } }, { authToken: token }],
  ['the token of the nodes', { authToken }, { authToken }],
  ['no credential', {}, {}],
] as const) {
  test(`a client with ${caller} cannot propose raw pages`, async (t) => {
    const [address = ''] = await freeAddresses(1);
    await openAlone(t, { ...options, address, peers: [address] });
    const send = await openStream(t, address, presented);
    const payload = wrapPlain(msgpackCodec().encodeRequest(new Uint8Array(0)));
    assert.equal(await send('propose', encodeRequest('propose', { payload }, 60_000).body), 'PERMISSION_DENIED');
  });
}
