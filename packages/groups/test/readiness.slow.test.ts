import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeId } from 'zlayer-consensus';
import { handleOf } from 'zlayer-consensus/extension';
import { corruptTail } from '../../testing/test/support/disk-damage.ts';
import type { Kind } from '../src/index.ts';
import { list } from './support/kinds.ts';
import {
  addHost,
  catalogueOf,
  type ListHosts,
  leaderOf,
  loseHost,
  recordOf,
  startWithGroups,
} from './support/placement.ts';

/** The replica of the group `0` fails to start. */
const failing: Kind = {
  instantiate: (host, replica) => (replica.key === '0' ? assert.fail('cannot start') : list.instantiate(host, replica)),
};

function isReady(hosts: ListHosts, id: NodeId): boolean {
  return hosts.host(id).node.health().ready;
}

function whenReady(hosts: ListHosts, ids: readonly NodeId[], limitMs = 20_000): Promise<void> {
  return hosts.until(() => ids.every((id) => isReady(hosts, id)), `hosts ${ids} to be ready`, limitMs);
}

async function writeToAll(hosts: ListHosts): Promise<void> {
  const keys = [...catalogueOf(hosts).groups.values()].map(({ key }) => key);
  await hosts.run(Promise.all(keys.map((key) => hosts.host(1).group('list', key).propose('x'))));
}

async function writeWithoutHost3(hosts: ListHosts): Promise<void> {
  hosts.crash(3, false);
  await writeToAll(hosts);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
}

function assertReported(hosts: ListHosts, id: NodeId): void {
  assert.match(hosts.logLines.join('\n'), new RegExp(`host ${id} has started, but 1 groups cannot recover .*list.*0`));
}

for (const hostCount of [3, 5]) {
  test(`one of ${hostCount} hosts with a new disk is ready only when its replicas are rebuilt`, async () => {
    // Without a promotion to wait for, only the replicas delay the host.
    const hosts = await startWithGroups(12, {
      hostCount,
      config: { autoPromote: false },
      hardware: { syncMaxMs: 150 },
    });
    await loseHost(hosts, 3);
    await addHost(hosts, 3);
    await whenReady(hosts, [3], 60_000);
    hosts.crash(2);
    await hosts.advance(7000);
    await writeToAll(hosts);
  });
}

test('a new host is ready only when it has the vote that the catalogue lacks', async () => {
  const hosts = await startWithGroups(0);
  await loseHost(hosts, 3);
  await addHost(hosts, 3);
  await whenReady(hosts, [3]);
  assert.deepEqual(leaderOf(hosts).node.voterIds(), [1, 2, 3]);
});

test('a standby host becomes ready without a vote', async () => {
  const hosts = await startWithGroups(2);
  await addHost(hosts, 4);
  await whenReady(hosts, hosts.ids);
  assert.deepEqual(leaderOf(hosts).node.learnerIds(), [4]);
});

test('after a restart of all hosts, a majority becomes ready without the rest, and no group is woken', async () => {
  const hosts = await startWithGroups(3);
  await hosts.run(Promise.all(hosts.running.map((host) => host.shutdown())));
  for (const id of hosts.ids) {
    hosts.crash(id, false);
  }
  await hosts.restart(1);
  await hosts.restart(2);
  await whenReady(hosts, [1, 2]);
  await hosts.restart(3);
  await whenReady(hosts, [3]);
  assert.ok(hosts.running.every(({ parts }) => !handleOf(parts.node).measurements.counts.has('replica.woken')));
});

for (const hasLostWrites of [false, true]) {
  test(`a host that has ${hasLostWrites ? 'lost' : 'missed'} writes is ready only when it has them`, async () => {
    const hosts = await startWithGroups(3);
    await writeWithoutHost3(hosts);
    assert.ok(!hasLostWrites || corruptTail(hosts.machine(3).groupsDisk, 'flip', '/groups/journal'));
    const { id } = recordOf(hosts, '2');
    const lastIndex = hosts.host(1).parts.log.summary(id)?.lastLogId.index;
    const { log } = (await hosts.restart(3)).parts;
    await whenReady(hosts, [3]);
    assert.ok(Number(log.summary(id)?.lastLogId.index) >= Number(lastIndex));
    assert.equal(log.lossMark(id), null);
  });
}

test('a host that has lost writes does not wait for their repair while another of five replicas is down', async () => {
  const hosts = await startWithGroups(1, { hostCount: 5, replicationFactor: 5 });
  await writeWithoutHost3(hosts);
  hosts.crash(5, false);
  await hosts.until(() => catalogueOf(hosts).hosts.get(5)?.isDown === true, 'host 5 to be recorded as down');
  assert.ok(corruptTail(hosts.machine(3).groupsDisk, 'flip', '/groups/journal'));
  await hosts.restart(3);
  await whenReady(hosts, [3]);
  assertReported(hosts, 3);
});

test('a host becomes ready while its groups stay awake', async () => {
  const hosts = await startWithGroups(0, { hibernateAfterMs: 600_000 });
  await hosts.run(hosts.host(1).group('list', '0').propose('x'));
  hosts.crash(3);
  await hosts.restart(3);
  await whenReady(hosts, [3]);
  assert.equal(hosts.awakeCount, 3);
});

test('a replica that fails to start is reported, and does not delay its host', async () => {
  const hosts = await startWithGroups(2);
  await writeWithoutHost3(hosts);
  await hosts.restart(3, { kinds: { list: failing } });
  await whenReady(hosts, [3], 10_000);
  assertReported(hosts, 3);
});

test('a group without a quorum is reported, and delays neither its last host nor one with a new disk', async () => {
  const hosts = await startWithGroups(0, { hostCount: 5 });
  const { catalogue } = leaderOf(hosts).parts;
  await hosts.run(catalogue.write({ type: 'create', kind: 'list', key: '0', hosts: [3, 4, 5], maxGroups: 1 }));
  await writeToAll(hosts);
  hosts.crash(5);
  await loseHost(hosts, 4);
  await addHost(hosts, 4);
  hosts.crash(3);
  await hosts.restart(3);
  await whenReady(hosts, [3, 4]);
  assertReported(hosts, 3);
  assertReported(hosts, 4);
});

test('a host stops waiting for a group whose other replicas fail to start', async () => {
  const hosts = await startWithGroups(1);
  await writeWithoutHost3(hosts);
  for (const id of [1, 2]) {
    hosts.crash(id, false);
    await hosts.restart(id, { kinds: { list: failing } });
  }
  await hosts.restart(3);
  await whenReady(hosts, hosts.ids, 60_000);
  assertReported(hosts, 3);
});

test('a host stops waiting for a replica that cannot be rebuilt', async () => {
  const hosts = await startWithGroups(2);
  await loseHost(hosts, 3);
  await addHost(hosts, 3, { kinds: { list: failing } });
  await whenReady(hosts, [3], 60_000);
  assertReported(hosts, 3);
});

test('a host does not wait for a replicationFactor that the leader does not have yet', async () => {
  const hosts = await startWithGroups(4, { replicationFactor: 1 });
  const id = (leaderOf(hosts).id % 3) + 1;
  hosts.crash(id);
  await hosts.restart(id, { replicationFactor: 3 });
  await whenReady(hosts, [id]);
});

test('a host stays ready when a tenant fails', async () => {
  const hosts = await startWithGroups(1);
  hosts.crash(3, false);
  const { parts } = await hosts.restart(3, { kinds: { list: failing } });
  await whenReady(hosts, [3]);
  await writeToAll(hosts);
  assert.equal(await hosts.time.wait(5000, () => !isReady(hosts, 3)), false);
  assert.equal(parts.replicas.failures.size, 1);
});

test('a host stays ready without a quorum of the catalogue, but not while it is isolated', async () => {
  const hosts = await startWithGroups(0, { hostCount: 5 });
  await whenReady(hosts, hosts.ids);
  for (const id of [3, 4, 5]) {
    hosts.crash(id);
  }
  assert.equal(await hosts.time.wait(15_000, () => !isReady(hosts, 1)), false);
  const heal = hosts.isolate(1);
  await hosts.until(() => !isReady(hosts, 1), 'host 1 to be unready', 20_000);
  heal();
  await whenReady(hosts, [1, 2]);
});
