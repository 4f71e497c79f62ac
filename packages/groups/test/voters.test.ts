import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeId } from 'zlayer-consensus';
import { addressOf } from '../../testing/src/simulated/network/virtual-network.ts';
import { addHost, type ListHosts, leaderOf, loseHost, startWithGroups } from './support/placement.ts';

async function healthOf(hosts: ListHosts): Promise<[string, boolean]> {
  const { health, needsCatalogueVoters } = await hosts.run(leaderOf(hosts).status());
  return [health, needsCatalogueVoters];
}

function whenVoters(hosts: ListHosts, ids: readonly NodeId[]): Promise<void> {
  const haveVoted = () => hosts.running.every(({ node }) => `${node.voterIds()}` === `${ids}`);
  return hosts.until(haveVoted, `the voters ${ids}`, 30_000);
}

test('the catalogue keeps three voters while all hosts and a disk are replaced', async () => {
  const hosts = await startWithGroups(0);
  for (const id of [1, 2, 3]) {
    await addHost(hosts, id + 3);
    await loseHost(hosts, id);
    await whenVoters(hosts, [id + 1, id + 2, id + 3]);
  }
  await loseHost(hosts, 5);
  await addHost(hosts, 5);
  await whenVoters(hosts, [4, 5, 6]);
  assert.deepEqual(await healthOf(hosts), ['healthy', false]);
  hosts.crash(leaderOf(hosts).id);
  await hosts.until(() => hosts.running.some(({ node }) => node.isLeader()), 'a leader');
  assert.equal(await hosts.run(leaderOf(hosts).group('list', 'new').propose('x')), 1);
});

test('a host in peers takes its vote back from a standby, and is ready only then', async () => {
  const hosts = await startWithGroups(1, { peers: [1, 2, 3].map((id) => addressOf(id)) });
  await addHost(hosts, 4);
  await loseHost(hosts, 2);
  await whenVoters(hosts, [1, 3, 4]);
  await addHost(hosts, 2);
  const { node } = hosts.host(2);
  await hosts.until(() => node.health().ready, 'host 2 to be ready');
  assert.deepEqual(node.voterIds(), [1, 2, 3]);
  await hosts.advance(3000);
  assert.ok(hosts.host(4).node.health().ready);
});

test('a cluster that was formed with five hosts keeps five voters', async () => {
  const hosts = await startWithGroups(0, { hostCount: 5 });
  await loseHost(hosts, 1);
  await addHost(hosts, 6);
  await whenVoters(hosts, [2, 3, 4, 5, 6]);
});

test('a voter that is down stays a member, although a learner could replace it', async () => {
  const config = { heartbeatIntervalMs: 5000, electionTimeoutMinMs: 20_000, electionTimeoutMaxMs: 40_000 };
  const hosts = await startWithGroups(0, { config });
  await addHost(hosts, 4);
  hosts.crash(3);
  await hosts.advance(900_000);
  assert.deepEqual(leaderOf(hosts).node.voterIds(), [1, 2, 3]);
});

test('the status is degraded until the catalogue has three voters, except on a single host', async () => {
  const hosts = await startWithGroups(0, { hostCount: 1 });
  assert.deepEqual(await healthOf(hosts), ['healthy', false]);
  await addHost(hosts, 2);
  await whenVoters(hosts, [1, 2]);
  assert.deepEqual(await healthOf(hosts), ['degraded', true]);
  await addHost(hosts, 3);
  assert.deepEqual(await healthOf(hosts), ['degraded', true]);
  await whenVoters(hosts, [1, 2, 3]);
  assert.deepEqual(await healthOf(hosts), ['healthy', false]);
});

test('the status is degraded while a voter responds, but has no contact with the leader', async () => {
  const hosts = await startWithGroups(0);
  const leader = leaderOf(hosts).id;
  const [cut, observer = 0] = hosts.ids.filter((id) => id !== leader);
  const applies = (from: NodeId, to: NodeId) => [from, to].includes(leader) && [from, to].some((id) => id === cut);
  hosts.network.add({ applies, condition: { isCut: true } });
  await hosts.advance(10_000);
  const status = await hosts.run(hosts.host(observer).status());
  assert.ok(status.hosts.every(({ isReachable }) => isReachable));
  assert.deepEqual([status.health, status.needsCatalogueVoters], ['degraded', true]);
});
