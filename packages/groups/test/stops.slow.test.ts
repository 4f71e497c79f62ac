/** `drain` and `can-stop` on a host answer for its groups. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ProtocolError } from 'zlayer-consensus';
import { StateComparison } from '../src/replicas/state-comparison.ts';
import { release, type Shops, start } from './support/releases.ts';
import { TestHosts } from './support/test-hosts.ts';

const KEYS = Array.from({ length: 20 }, (_, index) => String(index));

async function startFilled(hostCount: number): Promise<Shops> {
  const cluster = await start(release(1, 1), hostCount);
  for (const key of KEYS) {
    await cluster.write('x', key);
  }
  await cluster.asleep();
  return cluster;
}

function drain({ hosts }: Pick<Shops, 'hosts'>, id: number): Promise<void> {
  return hosts.run(hosts.host(id).node.drain({ timeoutMs: 20_000 }));
}

function hostsOf({ hosts }: Shops, key: string): number[] {
  return (
    hosts
      .host(1)
      .parts.catalogue.find({ kind: 'shop', key })
      ?.replicas.map(({ host }) => host) ?? []
  );
}

test('a host keeps running while another host of its groups is down, and names that one', async () => {
  const cluster = await startFilled(5);
  const { hosts } = cluster;
  const [down = 0, next = 0] = hostsOf(cluster, '0');
  hosts.crash(down, false);
  const message = new RegExp(`wait for host ${down}, .* would lose their quorum`);
  await assert.rejects(drain(cluster, next), { code: 'TIMEOUT', message });
  assert.ok(hosts.host(next).node.health().ready);
  const leader = hosts.running.find(({ node }) => node.isLeader()) ?? assert.fail();
  const assessments = await hosts.run(leader.parts.stops.assessAll());
  assert.match(assessments.find(({ id }) => id === next)?.problems.join() ?? '', message);
  await hosts.restart(down);
  await drain(cluster, next);
  assert.equal(hosts.awakeCount, 0);
});

test('of several drains at once, only one is granted, also to a host that does not vote in the catalogue', async () => {
  const { hosts } = await startFilled(4);
  await hosts.run(hosts.host(1).parts.node.changeMembership([1, 2, 3], { retain: true }));
  const outcomes = await hosts.run(Promise.allSettled(hosts.running.map(({ node }) => node.drain())));
  const refusals = outcomes.flatMap((outcome) => (outcome.status === 'rejected' ? String(outcome.reason) : []));
  assert.deepEqual(
    refusals.map((text) => text.includes('which is being drained')),
    [true, true, true],
  );
});

test('a group that already lacks a quorum is named, and blocks nothing', async () => {
  const cluster = await start(release(1, 1), 7);
  const { hosts } = cluster;
  await cluster.write('x');
  const [last = 0, ...lost] = hostsOf(cluster, 'a');
  const voters = hosts.ids.filter((id) => !lost.includes(id));
  await hosts.run(hosts.host(1).parts.node.changeMembership(voters, { retain: true }));
  for (const id of lost) {
    hosts.crash(id, false);
  }
  await hosts.until(
    () => lost.every((id) => hosts.host(last).parts.catalogue.state.hosts.get(id)?.isDown),
    'the record',
  );
  await drain(cluster, last);
  assert.match(hosts.logLines.join('\n'), /already lack a quorum are ignored \(1, such as .*shop/);
});

test('groups with two replicas and kinds without checksums are named, and block nothing', async () => {
  const plain = release(1, 1).kinds.shop;
  const shop: typeof plain = {
    async instantiate(host, replica) {
      const instance = await plain.instantiate(host, replica);
      Object.defineProperty(instance.stateMachine, 'checksum', { value: undefined });
      return instance;
    },
  };
  const hosts = await TestHosts.start({ kinds: { shop }, replicationFactor: 2 });
  await hosts.run(Promise.all(KEYS.map((key) => hosts.host(1).group('shop', key).propose('x'))));
  await drain({ hosts }, 1);
  assert.match(hosts.logLines.join('\n'), /fewer than three replicas.*shop.*without checksums are not compared: shop/s);
});

test('checksums of different methods prove nothing, so the drain fails and names the group', async () => {
  const plain = release(1, 1).kinds.shop;
  let instanceCount = 0;
  const shop: typeof plain = {
    async instantiate(host, replica) {
      const instance = await plain.instantiate(host, replica);
      const checksum = { method: `method-${++instanceCount}`, value: '0', sizeBytes: 1 };
      Object.defineProperty(instance.stateMachine, 'checksum', { value: async () => checksum });
      return instance;
    },
  };
  const hosts = await TestHosts.start({ kinds: { shop } });
  await hosts.run(hosts.host(1).group('shop', 'a').propose('x'));
  await assert.rejects(drain({ hosts }, 1), { code: 'TIMEOUT', message: /have not been compared \(1, such as .*shop/ });
});

test('a write that differs stops the drain of a host without that group, and that of the fenced host', async () => {
  const cluster = await startFilled(5);
  const placed = hostsOf(cluster, '0');
  const bad = placed[1] ?? 0;
  await cluster.deploy(release(1, 1, '!'), [bad]);
  await cluster.hosts.until(() => cluster.hosts.host(bad).node.health().ready, 'readiness');
  await cluster.write('y', '0');
  const other = cluster.hosts.ids.find((id) => !placed.includes(id)) ?? 0;
  await assert.rejects(drain(cluster, other), { code: 'MEMBERSHIP', message: new RegExp(`host ${bad} are fenced`) });
  await cluster.write('z', '0');
  await assert.rejects(drain(cluster, bad), { code: 'MEMBERSHIP' });
});

test('a group whose writes never pause is compared, and none of them fails', async (t) => {
  const cluster = await startFilled(3);
  const { hosts } = cluster;
  const compareNow = t.mock.method(StateComparison.prototype, 'compareNow');
  let isDone = false;
  const writers = [...hosts.running, ...hosts.running].map(async (host) => {
    while (!isDone) {
      await host.group('shop', '0').propose('x');
    }
  });
  await hosts.advance(100);
  await drain(cluster, 2);
  isDone = true;
  await hosts.run(Promise.all(writers));
  assert.deepEqual(await Promise.all(compareNow.mock.calls.map(({ result }) => result)), [true]);
});

test('a comparison that does not finish fails the drain and names the group, also after it has hibernated', async (t) => {
  const cluster = await startFilled(3);
  const failing = t.mock.method(StateComparison.prototype, 'handle', () => Promise.reject(new ProtocolError('broken')));
  await cluster.write('y', '7');
  await cluster.asleep();
  await assert.rejects(drain(cluster, 2), { code: 'TIMEOUT', message: /not been compared \(1, such as .*shop.*7/ });
  failing.mock.restore();
  await drain(cluster, 3);
});

test('a host that hangs is named, and a drain that is aborted blocks no other', async () => {
  const cluster = await startFilled(3);
  const { hosts } = cluster;
  hosts.machine(3).running?.process.stall(25_000);
  await assert.rejects(drain(cluster, 2), { code: 'TIMEOUT', message: /wait for host 3/ });
  const controller = new AbortController();
  const draining = hosts.host(2).node.drain({ signal: controller.signal, timeoutMs: 60_000 });
  await hosts.until(() => hosts.host(2).parts.stops.report().phase === 'stopping', 'the declaration');
  controller.abort(new Error('cancelled'));
  await assert.rejects(hosts.run(draining), /cancelled/);
  await drain(cluster, 1);
});

test('a write that differs is found if its group has hibernated while the host with that write was restarting', async () => {
  const cluster = await startFilled(3);
  const { hosts } = cluster;
  const waitUntilReady = (): Promise<void> => hosts.until(() => hosts.host(3).node.health().ready, 'readiness');
  await cluster.deploy(release(1, 1, '!'), [3]);
  await waitUntilReady();
  await cluster.write('y', '0');
  await hosts.advance(300);
  await hosts.stop(3);
  await cluster.asleep();
  await hosts.run(hosts.launch(3, release(1, 1, '!'), hosts.ids));
  await waitUntilReady();
  await assert.rejects(drain(cluster, 2), { code: 'MEMBERSHIP', message: /host 3 are fenced/ });
});

test('a drain that fails does not withdraw the permission of another drain of the same host', async () => {
  const { hosts } = await startFilled(5);
  const { node, parts } = hosts.running.find((host) => !host.node.isLeader()) ?? assert.fail();
  const { reporter } = parts.node.raft.runtime;
  const first = node.drain({ timeoutMs: 60_000 });
  await hosts.until(() => reporter.drain !== 'none', 'the request');
  const other = hosts.running.find((host) => host.node !== node && !host.node.isLeader()) ?? assert.fail();
  hosts.crash(other.node.nodeId, false);
  await assert.rejects(hosts.run(node.drain({ timeoutMs: 10_000 })), { code: 'TIMEOUT' });
  await hosts.restart(other.node.nodeId);
  await hosts.run(first);
  assert.equal(reporter.drain, 'granted');
});

test('a drain wakes no group whose replicas were all compared when it hibernated', async () => {
  const cluster = await start();
  const { hosts } = cluster;
  await cluster.write('x');
  await cluster.asleep();
  const wokenCounts = () =>
    hosts.running.map(({ parts }) => parts.node.raft.runtime.registry.counts.get('replica.woken'));
  const before = wokenCounts();
  await drain(cluster, 3);
  assert.deepEqual(wokenCounts(), before);
});
