/** Hosts whose shared log has lost acknowledged writes. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { corruptTail } from '../../testing/test/support/disk-damage.ts';
import { addHost, type ListHosts, leaderOf, startWithGroups } from './support/placement.ts';

/** Longer than the interval at which a host records the end of its shared log. */
const RECORDED_MS = 17_000;

const YEAR_MS = 365 * 86_400_000;

const ROLLBACK = /older copy/;

function groupOn(hosts: ListHosts, id: number, key = '0') {
  return hosts.host(id).group('list', key);
}

/** Returns a function that crashes the host, and puts the copy back. */
function copyDisks(hosts: ListHosts, id: number, disks: readonly ('groupsDisk' | 'catalogueDisk')[]): () => void {
  const copies = disks.map((disk) => hosts.machine(id)[disk].snapshot());
  return () => {
    hosts.crash(id);
    for (const putBack of copies) {
      putBack();
    }
  };
}

for (const [part, disks, clockErrorMs] of [
  ['shared log', ['groupsDisk'], 0],
  ['whole directory', ['groupsDisk', 'catalogueDisk'], 0],
  ['shared log and a slow clock', ['groupsDisk'], -YEAR_MS],
  ['shared log, after another host had a fast clock,', ['groupsDisk'], YEAR_MS],
] as const) {
  test(`a host with an older copy of its ${part} elects no leader that lacks acknowledged writes`, async () => {
    const hosts = await startWithGroups(0, { hostCount: 5 });
    const { catalogue } = leaderOf(hosts).parts;
    const ids = hosts.ids.filter((id) => id !== leaderOf(hosts).id).slice(0, 3);
    const [intact = 0, behind = 0, reverted = 0] = ids;
    const keys = ['old', 'new'];
    for (const key of keys) {
      await hosts.run(catalogue.write({ type: 'create', kind: 'list', key, hosts: ids, maxGroups: 2 }));
    }
    await hosts.run(groupOn(hosts, intact, 'old').propose('x'));
    await hosts.advance(3000);
    const revert = copyDisks(hosts, reverted, disks);
    // This raises the terms above the bound that the copy has.
    if (clockErrorMs === 0) {
      hosts.crash(behind);
      assert.ok(corruptTail(hosts.machine(behind).groupsDisk, 'flip', '/groups/journal'));
    } else {
      const revertOther = copyDisks(hosts, behind, disks);
      await hosts.run(groupOn(hosts, intact, 'new').query(null));
      await hosts.advance(RECORDED_MS);
      revertOther();
    }
    hosts.setClockOffset(behind, Math.max(0, clockErrorMs));
    await hosts.restart(behind);
    await hosts.run(Promise.all(keys.map((key) => groupOn(hosts, behind, key).propose('y'))));
    hosts.setClockOffset(behind, 0);
    await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
    hosts.crash(behind);
    await hosts.run(Promise.all(keys.map((key) => groupOn(hosts, intact, key).propose('z'))));
    await hosts.advance(RECORDED_MS);
    hosts.crash(intact);
    await hosts.restart(behind);
    revert();
    hosts.setClockOffset(reverted, Math.min(0, clockErrorMs));
    // The host reaches the other replica before it reaches the catalogue's leader.
    const heal = hosts.isolate(behind, reverted);
    await hosts.restart(reverted);
    const read = () => keys.map((key) => groupOn(hosts, behind, key).query(null));
    const reading = Promise.any(read());
    await hosts.advance(4000);
    heal();
    await assert.rejects(hosts.run(reading));
    assert.match(hosts.logLines.join('\n'), ROLLBACK);
    await hosts.restart(intact);
    assert.deepEqual((await hosts.run(Promise.all(read()))).map(String), ['x,y,z', 'y,z']);
    await hosts.until(() => hosts.awakeCount === 0 && !hosts.host(reverted).parts.log.mayHaveLostWrites, 'the repair');
    hosts.crash(intact);
    assert.deepEqual((await hosts.run(Promise.all(read()))).map(String), ['x,y,z', 'y,z']);
  });
}

test('a host that cannot register because clocks are split detects its rollback before a replica votes', async () => {
  const hosts = await startWithGroups(0);
  const [intact, behind, other, reverted] = [1, 2, 3, 4];
  await addHost(hosts, reverted);
  const ids = [intact, behind, reverted];
  await hosts.run(
    leaderOf(hosts).parts.catalogue.write({ type: 'create', kind: 'list', key: '0', hosts: ids, maxGroups: 1 }),
  );
  await hosts.run(groupOn(hosts, intact).propose('x'));
  await hosts.advance(3000);
  const revert = copyDisks(hosts, reverted, ['groupsDisk', 'catalogueDisk']);
  hosts.crash(behind, false);
  await hosts.run(groupOn(hosts, intact).propose('y'));
  await hosts.advance(RECORDED_MS);
  revert();
  hosts.crash(intact, false);
  hosts.crash(other, false);
  hosts.setClockOffset(other, YEAR_MS);
  await Promise.all([behind, other, reverted].map((id) => hosts.restart(id)));
  // The host's copy of the catalogue is therefore still outdated when its registration is refused.
  hosts.machine(reverted).catalogueDisk.conditions.slowDown(5000);
  await hosts.until(() => hosts.running.every(({ parts }) => parts.catalogue.clockProblem !== null), 'the checks');
  await assert.rejects(hosts.run(groupOn(hosts, behind).query(null)));
  assert.match(hosts.logLines.join('\n'), ROLLBACK);
  await hosts.restart(intact);
  assert.deepEqual(await hosts.run(groupOn(hosts, behind).query(null)), ['x', 'y']);
});

test('a host that restarts without a quorum of the catalogue serves its replicas, and reports no rollback', async () => {
  const hosts = await startWithGroups(1);
  await hosts.advance(RECORDED_MS);
  for (const id of hosts.ids) {
    hosts.crash(id);
  }
  await hosts.restart(1);
  assert.deepEqual(await hosts.run(groupOn(hosts, 1).query(null, { consistency: 'stale' })), ['0']);
  await hosts.restart(2);
  assert.equal(await hosts.run(groupOn(hosts, 2).propose('x')), 2);
  assert.doesNotMatch(hosts.logLines.join('\n'), ROLLBACK);
});

test('the status counts a group as unavailable while lost writes prevent its election', async () => {
  const hosts = await startWithGroups(2);
  await hosts.advance(3000);
  hosts.crash(3, false);
  assert.ok(corruptTail(hosts.machine(3).groupsDisk, 'flip', '/groups/journal'));
  await hosts.restart(3);
  const status = () => hosts.run(hosts.host(1).status());
  const withAllHosts = await hosts.run(hosts.host(3).status());
  assert.deepEqual([withAllHosts.underReplicatedCount, withAllHosts.unavailableCount], [2, 0]);
  hosts.crash(2);
  // One group now has a loss mark, and the other is only suspect.
  await assert.rejects(hosts.run(groupOn(hosts, 1).query(null)));
  const { health, unavailableCount, groups } = await status();
  assert.deepEqual([health, unavailableCount, groups?.unhealthy[0]?.host], ['unavailable', 2, 3]);
  await hosts.run(hosts.host(3).node.acceptLogLoss());
  assert.equal((await status()).health, 'degraded');
});

test('the status counts a group as unavailable if its only replica has certainly lost writes', async () => {
  const hosts = await startWithGroups(1, { hostCount: 1 });
  const revert = copyDisks(hosts, 1, ['groupsDisk']);
  await hosts.run(groupOn(hosts, 1).propose('x'));
  await hosts.advance(RECORDED_MS);
  revert();
  const host = await hosts.restart(1);
  await assert.rejects(hosts.run(groupOn(hosts, 1).query(null)));
  assert.equal((await hosts.run(host.status())).unavailableCount, 1);
});

test('groups that wait for a lost host elect a leader once the loss of writes is accepted', async () => {
  const hosts = await startWithGroups(2);
  await hosts.advance(3000);
  hosts.crash(2);
  hosts.crash(3, false);
  assert.ok(corruptTail(hosts.machine(3).groupsDisk, 'flip', '/groups/journal'));
  await hosts.restart(3);
  await assert.rejects(hosts.run(groupOn(hosts, 1).propose('x')), { retry: 'safe' });
  await hosts.run(hosts.host(3).node.acceptLogLoss());
  for (const key of ['0', '1']) {
    assert.equal(await hosts.run(groupOn(hosts, 1, key).propose('x')), 2);
  }
  await assert.rejects(hosts.run(hosts.host(3).node.acceptLogLoss()), /has lost no entries/);
});

test('a rollback that is found during a shutdown does not fail it, and is handled after the next start', async () => {
  const hosts = await startWithGroups(1);
  const id = (leaderOf(hosts).id % 3) + 1;
  const revert = copyDisks(hosts, id, ['groupsDisk', 'catalogueDisk']);
  await hosts.run(groupOn(hosts, id).propose('x'));
  await hosts.advance(RECORDED_MS);
  revert();
  const host = await hosts.restart(id);
  await hosts.run(host.shutdown());
  // Any other error is fatal if the node has not finished its shutdown.
  await assert.rejects(host.parts.logLoss.check(), { code: 'STOPPED' });
  hosts.crash(id);
  const { parts } = await hosts.restart(id);
  await hosts.until(() => parts.log.mayHaveLostWrites, 'the loss mark');
});

test('a rollback is detected although the log has grown and the host has restarted before it registers', async () => {
  const hosts = await startWithGroups(1);
  const id = (leaderOf(hosts).id % 3) + 1;
  const revert = copyDisks(hosts, id, ['groupsDisk', 'catalogueDisk']);
  await hosts.run(groupOn(hosts, id).propose('x'));
  await hosts.advance(RECORDED_MS);
  revert();
  const heal = hosts.isolate(id);
  const { log } = (await hosts.restart(id)).parts;
  for (let count = 0; count < 20; count += 1) {
    await hosts.run(log.compact());
  }
  hosts.crash(id, false);
  heal();
  const { parts } = await hosts.restart(id);
  await hosts.until(() => parts.catalogue.isRegistered, 'the registration');
  assert.ok(parts.log.isLossConfirmed);
});

test('an idle host stops stamping its log, and keeps the stamp across a checkpoint and a restart', async () => {
  const hosts = await startWithGroups(1);
  await hosts.advance(2 * RECORDED_MS);
  const { log } = hosts.host(1).parts;
  const { stamp } = log;
  await hosts.advance(RECORDED_MS);
  await hosts.run(log.compact());
  hosts.crash(1, false);
  assert.equal((await hosts.restart(1)).parts.log.stamp, stamp);
  assert.doesNotMatch(hosts.logLines.join('\n'), ROLLBACK);
});
