import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PART_BYTES } from '../src/backup/protocol.ts';
import { backupGroups } from '../src/client/backup-groups.ts';
import { restoreGroups } from '../src/client/restore-groups.ts';
import { NoGroupError } from '../src/replicas/errors.ts';
import { Repair } from '../src/upkeep/repair.ts';
import { addHost, hostsOf, type ListHosts, recordOf, startWithGroups } from './support/placement.ts';

const directory = '/backup';

async function write(hosts: ListHosts, id: number, item: string): Promise<void> {
  await hosts.run(hosts.host(id).group('list', '0').propose(item));
}

/** Makes a forced backup through one host, restores it into a new cluster, and returns the items of the group `0`. */
async function salvage(hosts: ListHosts, id: number): Promise<string[]> {
  const deps = hosts.connectForBackups([id]);
  await hosts.run(backupGroups(deps, { directory, force: true }));
  const other = await startWithGroups(0);
  const otherDeps = other.connectForBackups();
  await other.run(otherDeps.fileSystem.makeDirectory(directory));
  for (const name of await hosts.run(deps.fileSystem.list(directory))) {
    const file = await hosts.run(deps.fileSystem.openForReading(`${directory}/${name}`));
    const bytes = await hosts.run(file.sizeBytes().then((sizeBytes) => file.read(0, sizeBytes)));
    await other.run(otherDeps.fileSystem.openForWriting(`${directory}/${name}`).then((copy) => copy.write(0, bytes)));
  }
  await other.run(restoreGroups(otherDeps, { directory }));
  return await other.run(other.host(1).group('list', '0').query(null));
}

test('a backup from one host continues after a group has failed, although the catalogue has no quorum', async () => {
  const hosts = await startWithGroups(2);
  // A later entry makes all copies of the catalogue store that the creations are committed.
  await hosts.run(hosts.host(1).undrain(1));
  await hosts.advance(1000);
  for (const id of hosts.ids) {
    hosts.crash(id);
  }
  await hosts.restart(3, { kinds: { list: { instantiate: () => assert.fail('broken') } } });
  await hosts.advance(10_000);
  const backup = backupGroups(hosts.connectForBackups([3]), { directory, host: 3, concurrency: 1, timeoutMs: 5000 });
  await assert.rejects(hosts.run(backup), { name: 'AggregateError', message: /^2 of 2 groups could not be backed up/ });
});

test('a group that has lost two replicas is restored in place from the third', async () => {
  const hosts = await startWithGroups(0);
  await addHost(hosts, 4);
  await addHost(hosts, 5);
  const isExposed = (key: string): boolean => hostsOf(hosts, key).filter((id) => id > 3).length === 2;
  let key = '';
  do {
    key += 'x';
    await hosts.run(hosts.host(1).group('list', key).propose('kept'));
  } while (!isExposed(key));
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  hosts.crash(4);
  hosts.crash(5);
  await hosts.advance(10_000);
  const [survivor] = hostsOf(hosts, key);
  const deps = hosts.connectForBackups([1, 2, 3].filter((id) => id !== survivor));
  const options = { directory, kind: 'list', key, force: true };
  await hosts.run(backupGroups(deps, options));
  await hosts.run(restoreGroups(deps, { ...options, replace: true }));
  assert.equal(await hosts.run(hosts.host(1).group('list', key).propose('new')), 2);
});

for (const groupCount of [0, 1]) {
  const which = groupCount === 0 ? 'first' : 'last';
  test(`the only host left saves an acknowledged ${which} write that it did not know to be committed`, async () => {
    const hosts = await startWithGroups(groupCount);
    const { catalogue } = hosts.host(1).parts;
    await hosts.run(catalogue.create({ kind: 'list', key: '0' }, catalogue.newDeadline()));
    // A later entry makes all copies of the catalogue store that the creation is committed.
    await hosts.advance(1000);
    await hosts.run(hosts.host(1).undrain(1));
    await hosts.advance(1000);
    const item = 'x'.repeat(PART_BYTES);
    await write(hosts, 1, item);
    const { id } = recordOf(hosts, '0');
    const lastIndexOn = (host: number) => hosts.host(host).parts.log.summary(id)?.lastLogId.index;
    const survivor = [2, 3].find((host) => lastIndexOn(host) === lastIndexOn(1)) ?? assert.fail();
    for (const host of hosts.ids) {
      hosts.crash(host);
    }
    await hosts.restart(survivor);
    await hosts.advance(10_000);
    const stale = await hosts.run(hosts.host(survivor).group('list', '0').query(null, { consistency: 'stale' }));
    assert.equal(stale.length, groupCount);
    assert.ok((await salvage(hosts, survivor)).slice(groupCount).join() === item);
  });
}

test('a forced backup copies the most recent replica, and an older one only if the operator names it', async () => {
  for (const isBroken of [false, true]) {
    const hosts = await startWithGroups(1, { replicationFactor: 5, hostCount: 5 });
    hosts.crash(1);
    await write(hosts, 2, 'recent');
    await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
    for (const id of [2, 3, 4, 5]) {
      hosts.crash(id);
    }
    await hosts.restart(1);
    await hosts.restart(2, isBroken ? { kinds: { list: { instantiate: () => assert.fail('broken') } } } : {});
    await hosts.advance(10_000);
    if (isBroken) {
      const deps = hosts.connectForBackups([1]);
      const advice = /broken.*first stop host 2 and copy its data directory.*--host/;
      await assert.rejects(hosts.run(backupGroups(deps, { directory, force: true })), advice);
      assert.equal((await hosts.run(backupGroups(deps, { directory: '/older', host: 1 }))).groupCount, 1);
    } else {
      assert.deepEqual(await salvage(hosts, 1), ['0', 'recent']);
    }
  }
});

test('a forced backup does not fall back to the older log of a majority, which may have lost writes', async (t) => {
  const hosts = await startWithGroups(1);
  await hosts.stop(1);
  await hosts.restart(1, { kinds: { list: { instantiate: () => assert.fail('broken') } } });
  await hosts.advance(10_000);
  t.mock.method(Repair.prototype, 'lastLogIdOf', async (_group: number, { host }: { host: number }) => ({
    term: 1,
    index: host === 1 ? 4 : 3,
  }));
  await assert.rejects(hosts.run(backupGroups(hosts.connectForBackups([2]), { directory, force: true })), /broken/);
});

test('a forced backup skips a replica that cannot start if another is as recent', async () => {
  for (const broken of [1, 2]) {
    const hosts = await startWithGroups(1);
    await hosts.stop(broken);
    await hosts.restart(broken, { kinds: { list: { instantiate: () => assert.fail('broken') } } });
    hosts.crash(3);
    await hosts.advance(10_000);
    assert.deepEqual(await salvage(hosts, 1), ['0']);
  }
});

test('a forced backup of all groups fails if the catalogue of a crashed host lacks one that it stores', async () => {
  const hosts = await startWithGroups(1);
  await hosts.run(hosts.host(1).group('list', 'new').propose('new'));
  // No host has stored yet that the creation is committed.
  for (const id of hosts.ids) {
    hosts.crash(id);
  }
  await hosts.restart(1);
  await hosts.advance(10_000);
  const deps = hosts.connectForBackups([1]);
  await assert.rejects(hosts.run(backupGroups(deps, { directory, force: true })), /would lack groups/);
  for (const source of [{ force: true }, { host: 1 }]) {
    const backup = backupGroups(deps, { directory, kind: 'list', key: 'new', ...source });
    await assert.rejects(hosts.run(backup), /would lack groups/);
  }
  await hosts.run(backupGroups(deps, { directory: '/one', kind: 'list', key: '0', force: true }));
  await hosts.restart(2);
  await hosts.until(() => hosts.host(1).parts.catalogue.isRegistered, 'the registration');
  assert.equal((await hosts.run(backupGroups(deps, { directory, force: true }))).groupCount, 2);
});

test('a forced backup fails if the remaining replica has never received anything', async () => {
  const hosts = await startWithGroups(0);
  const { catalogue } = hosts.host(3).parts;
  await hosts.run(catalogue.create({ kind: 'list', key: '0' }, catalogue.newDeadline()));
  hosts.crash(1);
  hosts.crash(2);
  await hosts.advance(10_000);
  const options = { directory, kind: 'list', key: '0', force: true };
  await assert.rejects(hosts.run(backupGroups(hosts.connectForBackups([3]), options)), { code: 'NO_REPLICA' });
});

test('a backup without a quorum fails for a listed group that another host lacks, which an ordinary one skips', async () => {
  const hosts = await startWithGroups(2);
  const connect = (): ReturnType<typeof hosts.connectForBackups> => {
    const deps = hosts.connectForBackups([1]);
    const operate: typeof deps.operate = (operation, args, deadline) =>
      Object(args).key === '1'
        ? Promise.reject(new NoGroupError('it is missing'))
        : deps.operate(operation, args, deadline);
    return { ...deps, operate };
  };
  for (const source of [{ force: true }, { host: 1 }, { force: true, kind: 'list' }]) {
    const backup = backupGroups(connect(), { directory, ...source });
    await assert.rejects(hosts.run(backup), /1 of 2 groups could not be backed up.*it is missing/);
  }
  assert.equal((await hosts.run(backupGroups(connect(), { directory }))).groupCount, 1);
  await assert.rejects(backupGroups(connect(), { directory: '/$DISK' }), /not expanded/);
});
