import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HttpNetwork } from '../../../src/adapters/network/http/index.ts';
import { MemHub } from '../../../src/adapters/network/memory/index.ts';
import type { InboundHandler, Network } from '../../../src/base/ports/network.ts';
import { encodeRequest } from '../../../src/codec/rpc/methods.ts';

const identity = { nodeId: 1, instanceId: 'a', startId: 'a', clusterId: null, clusterName: 'test' };
const NETWORKS: Record<string, () => Network> = {
  HttpNetwork: () => new HttpNetwork(),
  MemNetwork: () => new MemHub().network('127.0.0.1:2'),
};

for (const [name, create] of Object.entries(NETWORKS)) {
  test(`a connection that a closed ${name} creates is closed`, async () => {
    const network = create();
    // Safe: a network without traffic only asks for the identity.
    await network.open({ identity: () => identity } as unknown as InboundHandler, { rpcTimeoutMs: 1000 });
    await network.close();
    const events = { onMessage: () => undefined, onUnreachable: () => undefined };
    const connection = network.connect({ nodeId: 2, instanceId: 'b', addr: '127.0.0.1:1' }, events);
    const request = encodeRequest('memberAddresses', {}, 1000);
    await assert.rejects(
      connection.request(request, { signal: new AbortController().signal }),
      /connection (was|is) closed/,
    );
  });
}
