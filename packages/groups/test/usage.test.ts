/** The metrics of commands, watches and idempotency keys on a host. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { clusterStatus } from '../../consensus/src/node/service/cluster-status.ts';
import { prometheusText } from '../../consensus/src/operations/prometheus-text.ts';
import { TestHosts } from './support/test-hosts.ts';

const { command, query, define } = appBuilder(() => ({ sold: 0 }));
const shop = define({
  commands: { sell: command({ run: (state) => ++state.sold }) },
  queries: { sold: query({ run: ({ sold }) => sold }) },
});

test('a host adds up the commands of its replicas by kind, and keeps the sums while they hibernate', async () => {
  const hosts = await TestHosts.start({ kinds: { shop, stall: shop }, hibernateAfterMs: 2000 });
  const host = hosts.host(1);
  const sell = (kind: 'shop' | 'stall', key: string) =>
    hosts.run(host.group(kind, key).commands.sell(undefined, { idempotencyKey: 'once' }));
  const usage = () => clusterStatus(host.parts.node.raft).usage ?? assert.fail();
  const counts = () => usage().commands.map(({ kind, name, calls }) => `${kind} ${name} ${calls.ok} ${calls.repeated}`);
  await Promise.all([sell('shop', 'secret-1'), sell('shop', 'secret-2')]);
  await sell('stall', 'secret-1');
  assert.deepEqual([counts(), usage().keyCount], [['shop sell 2 0', 'stall sell 1 0'], 3]);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  await sell('shop', 'secret-1');
  assert.deepEqual([counts(), usage().keyCount], [['shop sell 2 1', 'stall sell 1 0'], 1]);
  const text = prometheusText(host.parts.node.raft);
  assert.match(text, /^zlayer_consensus_command_calls_total{.*,kind="shop",command="sell",outcome="ok"} 2$/m);
  assert.doesNotMatch(text, /secret/);
});

test('the hosts count their own watches and those of clients', async () => {
  const hosts = await TestHosts.start({ kinds: { shop } });
  const groups = [hosts.host(1).group('shop', 'a'), hosts.connect().client.group('shop', 'b')];
  const count = () =>
    hosts.running.reduce((sum, { parts }) => sum + (clusterStatus(parts.node.raft).usage?.watchCount ?? 0), 0);
  await hosts.run(Promise.all(groups.map(({ commands }) => commands.sell())));
  const watches = groups.map(({ queries }) => queries.sold.watch());
  await hosts.run(Promise.all(watches.map((watch) => watch.next())));
  assert.equal(count(), 2);
  await hosts.run(Promise.all(watches.map((watch) => watch.return?.())));
  await hosts.advance(60_000);
  assert.equal(count(), 0);
});
