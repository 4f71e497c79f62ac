/** Fills a cluster with groups, changes its hosts, and checks where the replicas are. */

import assert from 'node:assert/strict';
import type { NodeId } from 'zlayer-consensus';
import { addressOf } from '../../../testing/src/simulated/network/virtual-network.ts';
import type { CatalogueState, GroupRecord } from '../../src/catalogue/catalogue-state.ts';
import type { Host, HostSettings } from '../../src/index.ts';
import { list } from './kinds.ts';
import { TestHosts, type TestHostsOptions } from './test-hosts.ts';

type ListKinds = { readonly list: typeof list };
export type ListHosts = TestHosts<ListKinds>;

/** Starts hosts with the groups `0`, `1`, ..., each of which holds its key, and waits until they hibernate. */
export async function startWithGroups(
  groupCount: number,
  options: Partial<TestHostsOptions<ListKinds>> = {},
): Promise<ListHosts> {
  const hosts = await TestHosts.start({ kinds: { list }, hibernateAfterMs: 500, ...options });
  for (let key = 0; key < groupCount; key += 1) {
    await hosts.run(hosts.host(1).group('list', String(key)).propose(String(key)));
  }
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  return hosts;
}

export function leaderOf(hosts: ListHosts): Host<ListKinds> {
  const leader = hosts.running.find(({ node }) => node.isLeader());
  assert.ok(leader, 'the catalogue has no leader');
  return leader;
}

/** Returns the most recent copy of the catalogue. */
export function catalogueOf(hosts: ListHosts): CatalogueState {
  return hosts.running.map(({ parts }) => parts.catalogue.state).reduce((a, b) => (b.index > a.index ? b : a));
}

export function recordOf(hosts: ListHosts, key: string): GroupRecord {
  const { ids, groups } = catalogueOf(hosts);
  const record = groups.get(ids.get(`list/${key}`) ?? 0);
  assert.ok(record, `there is no group ${key}`);
  return record;
}

export function hostsOf(hosts: ListHosts, key: string): NodeId[] {
  return recordOf(hosts, key)
    .replicas.map(({ host }) => host)
    .sort((a, b) => a - b);
}

/** Starts a host with empty disks, and adds it to the cluster as a learner. */
export async function addHost(hosts: ListHosts, id: NodeId, settings: Partial<HostSettings> = {}): Promise<void> {
  const [member] = hosts.running;
  assert.ok(member);
  Object.assign(hosts.machine(id), { catalogueDisk: hosts.newDisk(), groupsDisk: hosts.newDisk() });
  const launching = hosts.launch(id, settings, hosts.ids);
  await hosts.until(() => hosts.network.isListening(id), `host ${id} to listen`);
  await hosts.run(Promise.all([launching, member.node.addLearner(id, addressOf(id))]));
}

/** Crashes a host, and removes it from the cluster. */
export async function loseHost(hosts: ListHosts, id: NodeId): Promise<void> {
  hosts.crash(id);
  await hosts.until(() => hosts.running.some(({ node }) => node.isLeader()), 'a leader');
  await hosts.run(leaderOf(hosts).node.removeMember(id));
}

/**
 * Waits until every group satisfies the condition, no move is in progress, all groups hibernate, and every running host
 * stores exactly the replicas that the catalogue lists for it.
 */
export async function settle(hosts: ListHosts, condition: (record: GroupRecord) => boolean): Promise<void> {
  const isSettled = (): boolean => {
    const { groups, moves, replicaCounts } = catalogueOf(hosts);
    if (moves.size > 0 || hosts.awakeCount > 0 || ![...groups.values()].every(condition)) {
      return false;
    }
    return hosts.running.every(({ id, parts: { log } }) => {
      const isListed = (group: number): boolean | undefined =>
        groups
          .get(group)
          ?.replicas.some(({ host, generation }) => host === id && log.summary(group)?.instanceId === `${generation}`);
      const stored = [...log.groups()];
      return stored.length === (replicaCounts.get(id) ?? 0) && stored.every(isListed);
    });
  };
  await hosts.until(isSettled, 'the replicas to settle', 300_000);
}

export function isOn({ replicas }: GroupRecord, id: NodeId): boolean {
  return replicas.some(({ host }) => host === id);
}

/** Checks that each group from `startWithGroups` still has its first item. */
export async function assertIntact(hosts: ListHosts): Promise<void> {
  const [host] = hosts.running;
  assert.ok(host);
  const keys = [...catalogueOf(hosts).groups.values()].map(({ key }) => key);
  const lists = await hosts.run(Promise.all(keys.map((key) => host.group('list', key).query(null))));
  assert.deepEqual(
    lists.map(([first]) => first),
    keys,
  );
}
