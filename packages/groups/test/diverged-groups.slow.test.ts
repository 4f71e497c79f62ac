/** Replicas whose states differ are fenced, listed, and replaced only by an operator. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CorruptionError, ProtocolError } from 'zlayer-consensus';
import { PROTOCOL_MAX } from 'zlayer-consensus/ports';
import { clusterStatus } from '../../consensus/src/node/service/cluster-status.ts';
import { BackupFiles } from '../src/backup/backup-files.ts';
import { backupGroups } from '../src/client/backup-groups.ts';
import { restoreGroups } from '../src/client/restore-groups.ts';
import { StateComparison } from '../src/replicas/state-comparison.ts';
import { release, type Shops, start } from './support/releases.ts';

/** Writes `x` to each group while some hosts append a suffix to it, and then rolls those back. */
async function diverge(suffixes: Readonly<Record<number, string>>, keys: readonly string[] = ['a']): Promise<Shops> {
  const cluster = await start();
  for (const [id, suffix] of Object.entries(suffixes)) {
    await cluster.deploy(release(1, 1, suffix), [Number(id)]);
  }
  for (const key of keys) {
    await cluster.write('x', key);
  }
  await cluster.asleep();
  await cluster.deploy(release(1, 1), [1, 2, 3], 'kill');
  return cluster;
}

async function listed({ status }: Shops): Promise<unknown[]> {
  return ((await status()).groups?.diverged ?? []).map(({ key, fenced, split }) => ({ key, fenced, split }));
}

async function addHost({ hosts }: Shops, id: number, next = release(1, 1)): Promise<void> {
  const launching = hosts.launch(id, next, [1, 2, 3, id]);
  await hosts.until(() => hosts.network.isListening(id), `host ${id} to listen`);
  await hosts.run(Promise.all([launching, hosts.host(1).node.addLearner(id, hosts.addressOf(id))]));
}

/** Restores a backup from the disk of a host, in place of the group `a`. */
async function restore({ hosts }: Shops, id: number, directory: string): Promise<void> {
  const { fileSystem } = hosts.host(id).parts.log.backups ?? assert.fail();
  const deps = { ...hosts.connectForBackups(), fileSystem };
  await hosts.run(restoreGroups(deps, { directory, kind: 'shop', key: 'a', replace: true }));
}

for (const [role, id] of [
  ['leader', 1],
  ['follower', 2],
] as const) {
  test(`a ${role} whose state differs hibernates, stays fenced after a restart, and passes its calls on`, async () => {
    const cluster = await diverge({ [id]: '!' });
    assert.deepEqual(await cluster.readAll(), Array(3).fill('x1'));
    await cluster.write('y');
    await cluster.asleep();
    assert.deepEqual(await listed(cluster), [{ key: 'a', fenced: [id], split: [] }]);
    assert.equal((await cluster.status()).health, 'degraded');
    assert.ok(
      cluster.hosts
        .host(id)
        .node.health()
        .reasons.some(({ code }) => code === 'GROUPS_DIVERGED'),
    );
  });
}

test("one call gives all fenced replicas the majority's state, and a backup restores a replaced one", async () => {
  const cluster = await diverge({ 2: '!' }, ['a', 'b']);
  const { hosts, read, status, asleep } = cluster;
  const { replaced, failed } = await hosts.run(hosts.connect().client.replaceState({ group: 'all' }));
  assert.deepEqual([replaced.map(({ key }) => key), failed], [['a', 'b'], []]);
  await asleep();
  assert.deepEqual([await listed(cluster), (await status()).health, await read(2)], [[], 'healthy', 'x1']);
  await restore(cluster, 2, replaced[0]?.backups[0]?.location ?? '');
  assert.equal(await read(1), 'x1!');
});

test('the backup of a replaced state records the cluster version', async () => {
  const { hosts } = await diverge({ 2: '!' });
  const { parts } = hosts.host(2);
  const { replaced } = await hosts.run(hosts.connect().client.replaceState({ group: 'all' }));
  const { fileSystem } = parts.log.backups ?? assert.fail();
  const [entry] = await hosts.run(new BackupFiles(fileSystem, replaced[0]?.backups[0]?.location ?? '').readManifest());
  assert.equal(entry?.snapshot?.clusterVersion, PROTOCOL_MAX);
});

test('a backup with the option host has the state of a fenced replica', async () => {
  const { hosts } = await diverge({ 2: '!' });
  const deps = hosts.connectForBackups();
  await hosts.run(backupGroups(deps, { directory: '/fenced', host: 2 }));
  await hosts.run(restoreGroups(deps, { directory: '/fenced', kind: 'shop', key: 'a', toKey: 'copy' }));
  assert.equal(await hosts.run(hosts.host(1).group('shop', 'copy').query(null)), 'x1!');
});

for (const id of [1, 2, 3]) {
  test(`a forced backup leaves out the fenced replica on host ${id}, and fails if no other responds`, async () => {
    const { hosts } = await diverge({ [id]: '!' });
    const deps = hosts.connectForBackups([id]);
    const options = { directory: '/forced', kind: 'shop', key: 'a' };
    await hosts.run(backupGroups(deps, { ...options, force: true }));
    await hosts.run(restoreGroups(deps, { ...options, toKey: 'copy' }));
    assert.equal(await hosts.run(hosts.host(1).group('shop', 'copy').query(null)), 'x1');
    for (const other of hosts.ids.filter((each) => each !== id)) {
      hosts.crash(other);
    }
    await hosts.advance(10_000);
    await assert.rejects(hosts.run(backupGroups(deps, { ...options, directory: '/last', force: true })), /is fenced/);
    await hosts.run(backupGroups(deps, { ...options, directory: '/chosen', host: id }));
  });
}

test('a forced backup does not choose among the states of a split', async () => {
  const { hosts } = await diverge({ 2: '!', 3: '?' });
  const deps = hosts.connectForBackups();
  await assert.rejects(hosts.run(backupGroups(deps, { directory: '/forced', force: true })), /part of a split/);
  assert.equal((await hosts.run(backupGroups(deps, { directory: '/chosen', host: 1 }))).groupCount, 1);
});

test('a fenced replica stops the rolling restart of every host, until its state is replaced', async () => {
  const { hosts } = await diverge({ 2: '!' });
  const refusal = { code: 'MEMBERSHIP', message: /replicas on host 2 are fenced/ };
  for (const id of hosts.ids) {
    await assert.rejects(hosts.run(hosts.host(id).node.drain()), refusal);
  }
  await hosts.run(hosts.connect().client.replaceState({ group: 'all' }));
  const isKnown = (): boolean =>
    hosts.running.every(({ parts }) => clusterStatus(parts.node.raft).stateDifference === null);
  await hosts.until(isKnown, 'the leader to know of the replacement');
  await hosts.run(hosts.host(3).node.drain());
});

test('the majority can be given the state of a fenced replica', async () => {
  const cluster = await diverge({ 1: '!', 2: '!' });
  await cluster.hosts.run(cluster.hosts.connect().client.replaceState({ group: { kind: 'shop', key: 'a' }, from: 3 }));
  await cluster.asleep();
  assert.deepEqual([await cluster.readAll(), await listed(cluster)], [Array(3).fill('x1'), []]);
});

test('watches see the state that an operator has chosen, and a restored one', async () => {
  const cluster = await diverge({ 1: '!', 2: '!' });
  const { hosts } = cluster;
  const watches = hosts.ids.map((id) => hosts.host(id).group('shop', 'a').watchQuery(null));
  const untilAllSee = (expected: string): Promise<unknown> =>
    hosts.run(
      Promise.all(
        watches.map(async (watch) => {
          for (let result: unknown; result !== expected;) {
            result = (await watch.next()).value;
          }
        }),
      ),
    );
  await untilAllSee('x1!');
  await cluster.asleep();
  const { replaced } = await hosts.run(hosts.connect().client.replaceState({ group: 'all', from: 3 }));
  await untilAllSee('x1');
  await cluster.asleep();
  const [backup] = replaced[0]?.backups ?? [];
  await restore(cluster, backup?.host ?? 0, backup?.location ?? '');
  await untilAllSee('x1!');
});

test('a split outlasts a restart and a move, until an operator names the correct state', async () => {
  const cluster = await diverge({ 2: '!', 3: '?' });
  const { hosts, write, read, asleep } = cluster;
  assert.deepEqual(await listed(cluster), [{ key: 'a', fenced: [2, 3], split: [1] }]);
  await addHost(cluster, 4);
  await hosts.run(hosts.host(1).drain(3));
  await write('y');
  await asleep();
  assert.deepEqual([await read(1), await read(2)], ['x1,y1', 'x1,y1']);
  const { client } = hosts.connect();
  const { failed } = await hosts.run(client.replaceState({ group: 'all' }));
  assert.match(failed[0]?.message ?? '', /no majority agrees.*name the host/);
  await hosts.run(client.replaceState({ group: 'all', from: 2 }));
  await asleep();
  assert.deepEqual([await read(1), await read(4), await listed(cluster)], ['x1!,y1', 'x1!,y1', []]);
});

test('a move saves a fenced replica before it erases it', async () => {
  const cluster = await diverge({ 3: '!' });
  const { hosts, read } = cluster;
  await addHost(cluster, 4);
  await hosts.run(hosts.host(1).drain(3));
  await hosts.until(() => [...hosts.host(3).parts.log.groups()].length === 0, 'the erasure');
  await restore(cluster, 3, /saved the state of group \d+ as (\S+)/.exec(hosts.logLines.join('\n'))?.[1] ?? '');
  assert.equal(await read(1), 'x1!');
});

test('a move keeps a fenced replica while its backup cannot be read back', async (t) => {
  const cluster = await diverge({ 3: '!' });
  const { hosts } = cluster;
  await addHost(cluster, 4);
  const readBack = t.mock.method(BackupFiles.prototype, 'readSnapshot', () => {
    throw new CorruptionError('the backup does not match its checksum');
  });
  await hosts.run(hosts.host(1).drain(3));
  await hosts.until(() => readBack.mock.callCount() > 0, 'the backup');
  await hosts.advance(1000);
  assert.equal([...hosts.host(3).parts.log.groups()].length, 1);
  readBack.mock.restore();
  await hosts.until(() => [...hosts.host(3).parts.log.groups()].length === 0, 'the erasure');
  assert.match(hosts.logLines.join('\n'), /saved the state of group/);
});

test('a group that never hibernates is compared', async () => {
  const cluster = await start();
  await cluster.deploy(release(1, 1, '!'), [3]);
  for (let count = 0; count < 15; count += 1) {
    await cluster.write('x');
    await cluster.hosts.advance(1000);
  }
  assert.deepEqual(await listed(cluster), [{ key: 'a', fenced: [3], split: [] }]);
});

test('a new replica of a group that is awake applies no old request with new code', async () => {
  const cluster = await start();
  const { hosts, write, read } = cluster;
  await addHost(cluster, 4, release(1, 1, '!'));
  await hosts.run(hosts.host(1).drain(4));
  await write('x');
  await hosts.run(hosts.host(1).undrain(4));
  await hosts.run(hosts.host(1).drain(3));
  assert.equal(await read(4), 'x1');
});

test('a group that stays awake logs once for each peer that it cannot compare with', async (t) => {
  const { hosts, write, read } = await start();
  t.mock.method(StateComparison.prototype, 'handle', () => Promise.reject(new ProtocolError('unknown request')));
  await write('x');
  for (let step = 0; step < 160; step += 1) {
    await read(1);
    await hosts.advance(500);
  }
  assert.equal(hosts.logLines.filter((line) => /cannot compare the state.*unknown request/.test(line)).length, 2);
});

test('a group that stays awake is compared about every 10 seconds, however often it is written', async (t) => {
  const { hosts, write } = await start();
  const requests = t.mock.method(StateComparison.prototype, 'handle');
  for (let step = 0; step < 25; step += 1) {
    await write('x');
    await hosts.advance(1000);
  }
  // Each comparison asks both followers.
  const count = requests.mock.callCount() / 2;
  assert.ok(count >= 1 && count <= 3, `${count} comparisons`);
});

test('a bad release on a majority of the hosts is rolled back under load, and no write fails', async () => {
  const cluster = await start();
  const { hosts } = cluster;
  const { client } = hosts.connect();
  const keys = ['a', 'b', 'c'];
  await cluster.deploy(release(1, 1, '!'), [1]);
  await cluster.deploy(release(1, 1, '!'), [2]);
  let roundCount = 0;
  const load = async (rounds: number): Promise<void> => {
    for (const end = roundCount + rounds; roundCount < end; roundCount += 1) {
      await hosts.run(Promise.all(keys.map((key) => hosts.host(3).group('shop', key).propose('x'))));
      await hosts.advance(1000);
    }
  };
  const restart = async (id: number): Promise<void> => {
    await hosts.stop(id);
    await load(3);
    await hosts.run(hosts.launch(id, release(1, 1), hosts.ids));
  };
  await load(14);
  await restart(1);
  await load(14);
  assert.deepEqual((await hosts.run(client.replaceState({ group: 'all', from: 3, to: [1] }))).failed, []);
  await load(14);
  assert.deepEqual(
    await listed(cluster),
    keys.map((key) => ({ key, fenced: [2], split: [] })),
  );
  await restart(2);
  assert.deepEqual((await hosts.run(client.replaceState({ group: 'all', from: 3 }))).failed, []);
  await load(1);
  await cluster.asleep();
  assert.deepEqual(
    [await listed(cluster), await cluster.readAll()],
    [[], Array(3).fill(Array(roundCount).fill('x1').join())],
  );
});
