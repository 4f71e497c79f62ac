/** A `KeysClient` bounds its writes, but not the renewals of its leases. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import type { Network } from 'zlayer-consensus/ports';
import { abortable, sleep } from 'zlayer-consensus/toolkit';
import { override } from '../../../consensus/test/support/override.ts';
import { Callers, withSlowLink } from '../../../consensus/test/support/slow-link.ts';
import { KeysClient } from '../../src/client/keys-client.ts';
import { LeaseClock } from '../../src/lease/lease-clock.ts';
import { Cluster } from '../support/cluster.ts';

const LARGE = 'x'.repeat(900);

async function start(t: TestContext, wrap: (network: Network, cluster: Cluster) => Network) {
  const cluster = await Cluster.start(t, { hasOneClock: true });
  const endpoints = cluster.members.map(({ node }) => node.address);
  const keys = new KeysClient({ endpoints, network: wrap(cluster.hub.network('client'), cluster), ...cluster.ports });
  t.after(() => keys.close());
  await cluster.leader();
  return { cluster, keys };
}

test('writes recover from a burst on a slow link, although their callers retry', async (t) => {
  const { cluster, keys } = await start(t, (network, { ports }) => withSlowLink(network, ports, 50));
  const callers = new Callers(cluster.ports.timers, () => keys.put('a', LARGE, { timeoutMs: 2000 }));
  await callers.offer(120, 4);
  await callers.offer(30, 20);
  assert.ok((await callers.offer(30, 5)) >= 29);
});

test('a renewal that needs a log entry does not wait behind other writes', async (t) => {
  const { cluster, keys } = await start(t, (network) =>
    override(network, {
      connect(peer, events) {
        const connection = network.connect(peer, events);
        return override(connection, {
          request: (request, options) =>
            request.body.byteLength > LARGE.length
              ? abortable(new Promise<never>(() => undefined), options.signal)
              : connection.request(request, options),
        });
      },
    }),
  );
  const lease = await keys.lease({ ttlMs: 6000 });
  const puts = Promise.allSettled(Array.from({ length: 300 }, () => keys.put('a', LARGE, { timeoutMs: 15_000 })));
  t.mock.method(LeaseClock.prototype, 'renew', async () => null);
  await sleep(cluster.ports.timers, 14_000);
  assert.equal(lease.signal.reason, undefined);
  await puts;
});
