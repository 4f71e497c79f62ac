/** The procedures for a host that wins an election with a catalogue that the other voters have lost. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeId } from 'zlayer-consensus';
import { addHost, type ListHosts, loseHost, startWithGroups } from './support/placement.ts';
import { copyVolumes, startAll, stopAll } from './support/reverts.ts';

/** Longer than the interval at which a host records the end of its shared log. */
const RECORDED_MS = 17_000;

const keysOf = (name: string, length: number): string[] => Array.from({ length }, (_, index) => `${name}${index}`);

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
  await fill(hosts, keysOf('old', 20));
  await hosts.advance(RECORDED_MS);
  await stopAll(hosts);
  await startAll(hosts, hosts.ids);
  await fill(hosts, keysOf('old', 20));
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

test('hosts whose committed entries it contradicts continue after a restart, and it can be replaced', async () => {
  const keys = keysOf('new', 60);
  const hosts = await returnWithHigherTerm(keys);
  await hosts.until(() => [1, 2].every((id) => reports(hosts, id, 'LOG_DIVERGED')), 'the reports');
  await assert.rejects(fill(hosts, ['refused']), { code: 'TIMEOUT' });

  await hosts.stop(3);
  for (const id of [1, 2]) {
    await hosts.stop(id);
    await hosts.restart(id);
  }
  await loseHost(hosts, 3);
  await addHost(hosts, 3);
  await assertIntact(hosts, keys);
});

test('groups keep their writes if it reveals the revert to the other hosts, and that loss is accepted', async () => {
  const keys = keysOf('new', 5);
  const hosts = await returnWithHigherTerm(keys);
  await hosts.until(() => reports(hosts, 3, 'STATE_DIVERGED'), 'the fence');
  await hosts.run(hosts.host(1).node.replaceState({ from: 1, to: [3] }));
  await hosts.advance(30_000);
  assert.equal((await hosts.run(hosts.host(1).status())).health, 'unavailable');

  for (const id of [1, 2]) {
    await hosts.run(hosts.host(id).node.acceptLogLoss());
  }
  await assertIntact(hosts, keys);
});
