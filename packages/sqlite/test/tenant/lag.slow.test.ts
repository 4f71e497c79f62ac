import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from '../../../../test/support/until.ts';
import { withholdEntries } from '../../../groups/test/support/lag.ts';
import { CONFIG, insert, Shops } from './support.ts';

test("a tenant's lagging replica fails the status and the drain of another host, until it has caught up", async (t) => {
  // The follower must not become the leader while the test runs.
  const config = { ...CONFIG, electionTimeoutMinMs: 1500, electionTimeoutMaxMs: 3000 };
  const shops = await Shops.start(3, { config, hibernateAfterMs: 60_000 });
  t.after(() => shops.close());
  await until(() => shops.running.every(({ node }) => node.health().ready), 'readiness');
  await insert(await shops.open(1, 'a'), 'first');
  const leader = shops.host(1).parts.replicas.awake.get(shops.groupOf('a'))?.handle.leaderId ?? assert.fail();
  const [lagging = assert.fail(), other = assert.fail()] = shops.running.filter(({ id }) => id !== leader);
  const catchUp = withholdEntries(lagging);
  await insert(await shops.open(leader, 'a'), 'second');

  const { health, groups } = await other.status();
  assert.deepEqual([health, groups?.unhealthy[0]?.reason], ['degraded', 'behind']);
  const message = new RegExp(`host ${lagging.id}, whose replicas are catching up`);
  await assert.rejects(other.node.drain({ timeoutMs: 4000 }), { code: 'TIMEOUT', message });
  catchUp();
  await other.node.drain({ timeoutMs: 60_000 });
});
