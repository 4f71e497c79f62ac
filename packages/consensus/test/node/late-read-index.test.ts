import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Network } from '../../src/base/ports/network.ts';
import { startCluster } from '../support/cluster.ts';
import { override } from '../support/override.ts';

test("a read index of an earlier term serves only the follower's reads that began before it was requested", async (t) => {
  const responded = Promise.withResolvers<void>();
  const delivery = Promise.withResolvers<void>();
  const delayed = (network: Network): Network =>
    override(network, {
      connect: (peer, events) => {
        const connection = network.connect(peer, events);
        return override(connection, {
          request: async (request, options) => {
            const response = await connection.request(request, options);
            if (request.method === 'readIndex') {
              responded.resolve();
              await delivery.promise;
            }
            return response;
          },
        });
      },
    });
  const cluster = await startCluster(t, {
    ids: [1, 2, 3],
    adapt: (parts, id) => (id === 3 ? { ...parts, network: delayed(parts.network) } : parts),
  });
  const read = (): Promise<unknown> => cluster.node(3).read(() => cluster.value(3, 'k'));
  await cluster.node(3).propose({ key: 'k', value: 'old' });
  const earlier = read();
  await responded.promise;
  cluster.isolate(3);
  await cluster.node(1).transferLeadership(2);
  await cluster.node(2).propose({ key: 'k', value: 'new' });
  const later = read();
  delivery.resolve();
  assert.equal(await earlier, 'old');
  cluster.heal();
  assert.equal(await later, 'new');
});
