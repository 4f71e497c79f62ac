/** A client at some of whose addresses its token is rejected. Runs in virtual time. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { UnauthenticatedError, UnreachableError } from '../../src/base/errors.ts';
import { sleep } from '../../src/base/retry.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import { addressOf, startCluster } from '../support/cluster.ts';
import { override } from '../support/override.ts';

/** The default of `HttpNetwork`. */
const CONNECT_TIMEOUT_MS = 2000;

/** Nodes 1 to 3 are members. `faults` decides how the handshake with each address ends. */
async function start(t: TestContext, endpoints: readonly number[]) {
  const cluster = await startCluster(t, { ids: [1, 2, 3] });
  const { ports } = cluster;
  const faults: Record<string, 'rejects' | 'silent' | 'other cluster'> = {};
  const handshakes: string[] = [];
  const inner = cluster.hub.network('client:1');
  const network = override(inner, {
    handshake: async (address, options) => {
      handshakes.push(address);
      switch (faults[address]) {
        case 'rejects':
          throw new UnauthenticatedError('a valid credential is required');
        case 'silent':
          await sleep(ports.timers, CONNECT_TIMEOUT_MS, options.signal);
          throw new UnreachableError(address, 'no response');
        case 'other cluster':
          return { ...(await inner.handshake(address, options)), clusterId: 'other' };
        default:
          return await inner.handshake(address, options);
      }
    },
  });
  const client = new ConsensusClient({ endpoints: endpoints.map(addressOf), clusterName: 'test', network, ...ports });
  t.after(() => client.close());
  for (const id of cluster.ids) {
    cluster.node(id).onQuery(() => cluster.value(id, 'k') ?? 'none');
  }
  return { cluster, client, faults, handshakes, clock: ports.clock };
}

test('a watch continues past nodes that reject the token, if a member accepts it', async (t) => {
  const { cluster, client, faults } = await start(t, [1, 7, 8, 9, 2]);
  Object.assign(faults, { 'n7:1': 'rejects', 'n8:1': 'rejects', 'n9:1': 'rejects' });
  const results = client.watchQuery(null)[Symbol.asyncIterator]();
  await results.next();
  await cluster.stop(1);
  await cluster.node(2).propose({ key: 'k', value: 'new' });
  assert.equal((await results.next()).value, 'new');
});

test('a wrong token fails concurrent calls at once, after one handshake with each address', async (t) => {
  const { client, faults, handshakes, clock } = await start(t, [1, 2, 3]);
  Object.assign(faults, { 'n1:1': 'rejects', 'n2:1': 'rejects', 'n3:1': 'rejects' });
  const startMs = clock.nowMs();
  await Promise.all(Array.from({ length: 100 }, () => assert.rejects(client.query(null), { code: 'UNAUTHENTICATED' })));
  assert.deepEqual([clock.nowMs() - startMs, handshakes.length], [0, 3]);
});

test('a wrong token is reported even if the call times out while another node is silent', async (t) => {
  const { client, faults } = await start(t, [1, 2]);
  Object.assign(faults, { 'n1:1': 'rejects', 'n2:1': 'silent' });
  await assert.rejects(client.query(null, { timeoutMs: 500 }), { code: 'UNAUTHENTICATED' });
});

for (const fault of ['silent', 'other cluster'] as const) {
  for (const id of [2, 3]) {
    test(`a revoked token ends a watch within 3 s of the loss of its connection (node ${id}: ${fault})`, async (t) => {
      const { cluster, client, faults, clock } = await start(t, [1, 2, 3]);
      const results = client.watchQuery(null)[Symbol.asyncIterator]();
      await results.next();
      Object.assign(faults, { 'n1:1': 'rejects', 'n2:1': 'rejects', 'n3:1': 'rejects' }, { [addressOf(id)]: fault });
      const startMs = clock.nowMs();
      await cluster.stop(1);
      await assert.rejects(results.next(), { code: 'UNAUTHENTICATED' });
      assert.ok(clock.nowMs() - startMs < 3000, `${clock.nowMs() - startMs} ms`);
    });
  }
}
