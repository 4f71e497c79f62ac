/** Failed commands and expired idempotency keys in groups that hibernate. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { prometheusText } from '../../consensus/src/operations/prometheus-text.ts';
import { TestHosts } from './support/test-hosts.ts';

const { command, query, define } = appBuilder(() => ({ isOpen: false, rings: 0 }));
const ring = command({ run: (state) => (state.isOpen ? ++state.rings : assert.fail('closed')) });
const shop = define({
  commands: {
    arm: command({ run: (_state, _input: null, { schedule }) => schedule('a', ring, undefined, { afterMs: 0 }) }),
    open: command({ run: (state, isOpen: boolean) => void Object.assign(state, { isOpen }) }),
  },
  internalCommands: { ring },
  queries: { rings: query({ run: (state) => state.rings }) },
  keyRetentionMs: 30_000,
});

async function start() {
  const hosts = await TestHosts.start({ kinds: { shop }, hibernateAfterMs: 500 });
  const asleep = () => hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  return {
    hosts,
    asleep,
    group: hosts.host(1).group('shop', 'a'),
    metrics: () => prometheusText(hosts.host(2).parts.node.raft),
  };
}

test('a failed timer is counted while its group hibernates, and can be retried', async () => {
  const { hosts, asleep, group, metrics } = await start();
  await hosts.run(group.commands.arm(null));
  await asleep();
  assert.match(metrics(), /^zlayer_consensus_effects_dead\S*effect="command:ring"\S* 1$/m);
  await hosts.run(group.commands.open(true));
  assert.equal(await hosts.run(group.deadLetters.retry('timer:a')), true);
  assert.equal(await hosts.run(group.queries.rings()), 1);
});

test('a group wakes a few times to remove its keys, and then sleeps on', async () => {
  const { hosts, asleep, group, metrics } = await start();
  const wakes = (): number => Number(metrics().match(/^zlayer_consensus_replica_wakes\S* (.*)/m)?.[1]);
  await hosts.run(group.commands.open(true, { idempotencyKey: 'k' }));
  await asleep();
  const before = wakes();
  await hosts.advance(40_000);
  const after = wakes();
  await hosts.advance(40_000);
  assert.ok(after - before <= 3 && wakes() === after, `${before}, ${after}, ${wakes()}`);
  await hosts.run(group.queries.rings());
  const [replica] = hosts.host(1).parts.replicas.awake.values();
  assert.equal(replica?.handle.appStatus()?.nextKeyExpiryMs, null);
});
