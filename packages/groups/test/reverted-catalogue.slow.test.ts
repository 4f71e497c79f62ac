/** The procedures for a host that wins an election with a catalogue that the other voters have lost. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeId } from 'zlayer-consensus';
import { backupGroups } from '../src/client/backup-groups.ts';
import { restoreGroups } from '../src/client/restore-groups.ts';
import { addHost, type ListHosts, loseHost, startWithGroups } from './support/placement.ts';
import { copyVolumes, startAll, stopAll } from './support/reverts.ts';

/** Longer than the interval at which a host records the end of its shared log. */
const RECORDED_MS = 17_000;

const keysOf = (name: string, length: number): string[] => Array.from({ length }, (_, index) => `${name}${index}`);
const OLD_KEYS = keysOf('old', 20);

function reports(hosts: ListHosts, id: NodeId, code: string): boolean {
  const { reasons } = hosts.host(id).node.health();
  return reasons.some((reason) => reason.code === code);
}

async function fill(hosts: ListHosts, keys: readonly string[]): Promise<void> {
  for (const key of keys) {
    await hosts.run(hosts.host(1).group('list', key).propose(key));
  }
}

async function assertIntact(hosts: ListHosts, keys: readonly string[]): Promise<void> {
  for (const key of keys) {
    assert.deepEqual(await hosts.run(hosts.host(3).group('list', key).query(null)), [key]);
  }
  await fill(hosts, ['created afterwards']);
}

/** Hosts 1 and 2 are reverted and create `newKeys`. Host 3 then returns with a catalogue that ends in a higher term. */
async function returnWithHigherTerm(newKeys: readonly string[]): Promise<ListHosts> {
  const hosts = await startWithGroups(0);
  await stopAll(hosts);
  const copies = [1, 2].map((id) => copyVolumes(hosts, id));
  await startAll(hosts, hosts.ids);
  await fill(hosts, OLD_KEYS);
  await hosts.advance(RECORDED_MS);
  await stopAll(hosts);
  await startAll(hosts, hosts.ids);
  await fill(hosts, OLD_KEYS);
  await hosts.advance(RECORDED_MS);
  await stopAll(hosts);
  for (const { revertCatalogue, revertGroups } of copies) {
    revertCatalogue();
    revertGroups();
  }
  await startAll(hosts, [1, 2]);
  await fill(hosts, newKeys);
  // Without host 2, only host 3 can win the election.
  hosts.crash(2, false);
  const returned = await hosts.restart(3);
  await hosts.until(() => returned.node.isLeader(), 'the election of host 3');
  await hosts.restart(2);
  return hosts;
}

test('hosts whose committed entries it contradicts continue after a restart, and its groups can be restored', async () => {
  const keys = keysOf('new', 60);
  const hosts = await returnWithHigherTerm(keys);
  await hosts.until(() => [1, 2].every((id) => reports(hosts, id, 'LOG_DIVERGED')), 'the reports');
  await assert.rejects(fill(hosts, ['refused']), { code: 'TIMEOUT' });

  await hosts.stop(1);
  await hosts.stop(2);
  const [disk, directory] = [hosts.newDisk(), '/lost'];
  await hosts.run(backupGroups(hosts.connectForBackups([3], disk), { directory, force: true }));
  await hosts.stop(3);
  await startAll(hosts, [1, 2]);
  await loseHost(hosts, 3);
  await addHost(hosts, 3);
  await hosts.run(restoreGroups(hosts.connectForBackups([1], disk), { directory, kind: 'list', key: OLD_KEYS }));
  await assertIntact(hosts, keys);
  for (const key of OLD_KEYS) {
    assert.deepEqual(await hosts.run(hosts.host(1).group('list', key).query(null)), [key, key]);
  }
});

test('groups keep their writes if it reveals the revert to the other hosts, and that loss is accepted', async () => {
  const keys = keysOf('new', 5);
  const hosts = await returnWithHigherTerm(keys);
  await hosts.until(() => reports(hosts, 3, 'STATE_DIVERGED'), 'the fence');
  await hosts.run(hosts.host(1).node.replaceState({ from: 1, to: [3] }));
  await hosts.advance(30_000);
  const { health, groups } = await hosts.run(hosts.host(1).status());
  assert.equal(health, 'unavailable');
  assert.match(JSON.stringify(groups?.unhealthy), /no-quorum.*may have lost writes/);

  for (const id of [1, 2]) {
    await hosts.run(hosts.host(id).node.acceptLogLoss());
  }
  await assertIntact(hosts, keys);
});
