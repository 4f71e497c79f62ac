/** `restore --until` and `inspect --find`, on the directory of a running node. */
import assert from 'node:assert/strict';
import { cpSync, existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { type PartialConfig, startNode } from 'zlayer-consensus';
import { backUpNode, inspectStorage, type RestoreOptions, restoreBackup } from 'zlayer-consensus/offline';
import { openStateReader } from 'zlayer-consensus-lmdb';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../test/support/real-time.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { until } from '../../../test/support/until.ts';
import { amendLog } from '../../consensus/src/adapters/storage/wal/file-log-store.ts';
import { blankEntry, membershipEntry } from '../../consensus/src/core/entry.ts';
import { SILENT } from '../../consensus/test/support/cluster.ts';
import { runCommand } from './fake-terminal.ts';
import { ordersApp } from './orders-app.ts';

async function site(t: TestContext, app = ordersApp('memory'), config: PartialConfig = {}) {
  const root = temporaryDirectory();
  const [own = '', address = '', spare = ''] = await freeAddresses(3);
  const [log, file] = [join(root, 'production'), join(root, 'backup')];
  const start = async (clusterName: string, at: string, release = app, others = {}) => {
    const options = { id: 1, address: at, peers: [at], logger: SILENT, app: release, ...others };
    const directory = join(root, clusterName);
    const node = await startNode({ ...options, directory, config: { ...REAL_TIME_CONFIG, ...config, clusterName } });
    t.after(() => node.shutdown());
    await node.ensureLinearizable();
    return node;
  };
  const node = await start('production', own);
  await node.commands.place('first');
  const { header: backup } = await backUpNode(node, { file });
  let count = 0;
  const restore = (moment: Date | number | undefined, options: Partial<RestoreOptions> = {}) => {
    count += 1;
    const target = { directory: join(root, `copy-${count}`), clusterName: `copy-${count}`, nodeId: 1, address };
    return restoreBackup({ file, log, until: moment, ...target, ...options });
  };
  const stateAt = async (moment: Date | number, options: Partial<RestoreOptions> = {}) => {
    const copy = await start((await restore(moment, options)).identity.clusterName, address);
    return await copy.queries.all().finally(() => copy.shutdown());
  };
  const inspect = (options = {}) => inspectStorage({ directory: log, openStateReader, ...options });
  const find = async (containing: string) => (await inspect({ containing })).entries.at(-1) ?? assert.fail(containing);
  const compact = async () => {
    await node.raft.trigger().snapshot();
    await node.commands.erase('nothing');
  };
  return { root, log, file, own, address, spare, node, backup, start, restore, stateAt, inspect, find, compact };
}

for (const kind of ['tables', 'memory'] as const) {
  test(`${kind}: the copy has the state before an entry, even within a batch, or before a time`, async (t) => {
    const { node, backup, stateAt, find } = await site(t, ordersApp(kind));
    await Promise.all(['one', 'two', 'three', 'four'].map((id) => node.commands.place(id)));
    const all = await node.queries.all();
    const { timeMs } = await find('four');
    await until(async () => {
      await node.commands.erase('tick');
      return (await find('tick')).timeMs > timeMs;
    });
    await node.commands.purge();
    const { three: _three, four: _four, ...earlier } = all;
    assert.deepEqual(await stateAt((await find('three')).logId.index), earlier);
    assert.deepEqual(await stateAt(new Date((await find('purge')).timeMs)), all);
    assert.deepEqual(await stateAt(backup.lastLogId.index + 1), { first: all['first'] });
  });

  test(`${kind}: the copy runs no effect or timer, and leaves the original alone`, async (t) => {
    const refunds: string[] = [];
    const { node, address, own, start, restore, find } = await site(
      t,
      ordersApp(kind, { onRefund: (id) => refunds.push(id) }),
    );
    await node.commands.refund('first');
    await until(() => refunds.length === 1);
    const afterRefund = (await find('refund')).logId.index + 1;
    const { identity, backup } = await restore(afterRefund);
    assert.ok(!identity.clusterId?.includes(String(backup.source.clusterId)));
    // An operator may leave the original's settings in place.
    const copy = await start(identity.clusterName, address, undefined, { peers: [own, address], join: true });
    await copy.commands.eraseSoon('first');
    await assert.rejects(copy.effects.resume(), /held permanently/);
    for (let count = 0; count < 20; count += 1) {
      await copy.commands.erase('nothing');
    }
    assert.equal((await copy.queries.all())['first']?.status, 'refunded');
    assert.equal((await copy.effects.list()).length, 1);
    await node.commands.place('later');
    assert.deepEqual([refunds, node.health().ready, node.allMemberIds()], [['first'], true, [1]]);

    await assert.rejects(restore(afterRefund, { address: own }), /address of a member/);
    for (const options of [{ clusterName: undefined }, { clusterName: 'production' }, { effects: 'run' as const }]) {
      await assert.rejects(restore(afterRefund, options), /makes only a copy/);
    }
  });

  test(`${kind}: a release with other results stops, and the right one then starts`, async (t) => {
    const { root, node: founder, own, address, spare, start, restore, find } = await site(t, ordersApp(kind));
    await founder.shutdown();
    const node = await start('production', own, undefined, { clusterState: 'existing' });
    // The copy replaces the memberships in these entries, which must not change its checksum.
    const learner = await startNode({
      id: 2,
      address: spare,
      peers: [own],
      join: true,
      directory: join(root, 'learner'),
      logger: SILENT,
      app: ordersApp(kind),
      config: { ...REAL_TIME_CONFIG, clusterName: 'production' },
    });
    await learner.shutdown();
    await node.removeMember(2);
    await node.commands.place('second');
    await node.raft.runtime.checksum(false);
    const all = await node.queries.all();
    // The node's latest checksum lies after the moment, and it has restarted in between.
    await node.shutdown();
    const restarted = await start('production', own);
    await restarted.commands.purge();
    await restarted.raft.runtime.checksum(false);
    const { identity } = await restore((await find('purge')).logId.index);
    const changed = ordersApp(kind, { status: 'reserved' });
    for (let attempt = 0; attempt < 2; attempt += 1) {
      await assert.rejects(start(identity.clusterName, address, changed), { code: 'REPLAY_DIFFERS' });
    }
    assert.deepEqual(await (await start(identity.clusterName, address)).queries.all(), all);
  });

  test(`${kind}: maxLogBytesSinceBackup keeps the log back to the last complete backup`, async (t) => {
    const config = { maxInSnapshotLogToKeep: 0, maxLogBytesSinceBackup: 2 ** 20 };
    const { root, node, backup, stateAt, inspect, find, compact } = await site(t, ordersApp(kind), config);
    await node.commands.place('second');
    await node.commands.purge();
    await assert.rejects(backUpNode(node, { file: join(root, 'failed'), onProgress: () => assert.fail() }));
    await compact();
    await compact();
    assert.deepEqual((await inspect()).log.lastPurged, backup.lastLogId);
    assert.deepEqual(Object.keys(await stateAt((await find('purge')).logId.index)), ['first', 'second']);
    const { header } = await backUpNode(node, { file: join(root, 'next') });
    await node.commands.place('third');
    await compact();
    assert.deepEqual((await inspect()).log.lastPurged, header.lastLogId);
  });
}

test('a moment out of reach is refused with the earliest one, and nothing is written', async (t) => {
  const { root, node, backup, restore, find, compact } = await site(t, undefined, { maxInSnapshotLogToKeep: 0 });
  await node.commands.place('second');
  const { index } = (await find('second')).logId;
  const earliest = `before entry ${backup.lastLogId.index + 1}, or ${new Date(backup.lastTimeMs + 1).toISOString()}`;
  for (const moment of [
    backup.lastLogId.index,
    new Date(backup.lastTimeMs),
    index + 100,
    new Date(Date.now() + 60_000),
  ]) {
    await assert.rejects(restore(moment), { name: 'RangeError', message: new RegExp(`earliest .* ${earliest}`) });
  }
  for (const moment of [new Date(Number.NaN), 0, 1.5, undefined]) {
    await assert.rejects(restore(moment), /until/);
  }
  await compact();
  await assert.rejects(
    restore(index),
    /no longer has entries .* earliest .* before entry \d+ \(20.*maxLogBytesSinceBackup/,
  );
  assert.ok(readdirSync(root).every((name) => !name.startsWith('copy')));
});

test('a log of another cluster or history, or that ends before the backup, is refused', async (t) => {
  const { root, log, node, own, start, restore, inspect } = await site(t);
  await assert.rejects(restore(100, { log: (await site(t)).log }), { code: 'IDENTITY', message: /of one cluster/ });
  await node.shutdown();
  const { identity, log: old } = await inspect();
  const other = join(root, 'other');
  cpSync(log, other, { recursive: true });
  const file = join(root, 'later');
  const { lastLogId } = (await backUpNode(await start('production', own), { file })).header;
  const restoreLater = () => restore(lastLogId.index + 1, { file, log: other });
  await assert.rejects(restoreLater(), /ends at entry \d+, before the backup's/);
  const entries = Array.from({ length: lastLogId.index - old.lastLogId.index }, (_, count) =>
    blankEntry({ ...old.lastLogId, index: old.lastLogId.index + count + 1 }, Date.now()),
  );
  await amendLog(old.path.replace(log, other), identity, [{ type: 'append', entries }]);
  await assert.rejects(restoreLater(), { code: 'IDENTITY', message: /does not continue the backup/ });
});

test('entries that are not known to be committed are not applied', async (t) => {
  const { node, restore, inspect } = await site(t);
  await node.commands.place('second');
  await node.shutdown();
  const { identity, log, membership } = await inspect();
  const { term, index } = log.lastLogId;
  const { nodes, ...rest } = membership.effective.membership;
  const second = { addr: '127.0.0.1:1', instanceId: 'other', metadata: null };
  const twoVoters = { ...rest, configs: [[1, 2]], nodes: new Map([...nodes, [2, second]]) };
  const laterMs = Date.now() + 1000;
  const entries = [membershipEntry({ term, index: index + 1 }, laterMs, twoVoters)];
  await amendLog(log.path, identity, [{ type: 'append', entries }]);
  for (const moment of [index + 2, new Date(laterMs)]) {
    await assert.rejects(restore(moment), new RegExp(`knows to be committed .* latest is before entry ${index + 1},`));
  }
  assert.deepEqual((await restore(index + 1)).tail?.lastLogId, log.lastLogId);
});

test('a corrupt entry prevents only the moments after it', async (t) => {
  const { log, node, restore, stateAt, find } = await site(t);
  await node.commands.place('second');
  await node.commands.place('damaged');
  const { index } = (await find('damaged')).logId;
  // Fill the segment. A log whose last segment is corrupt cannot be read at all.
  for (let count = 0; count < 6; count += 1) {
    await node.commands.erase('x'.repeat(7_000_000));
  }
  await node.shutdown();
  for (const name of readdirSync(join(log, 'log'))) {
    const bytes = readFileSync(join(log, 'log', name));
    if (bytes.includes('damaged')) {
      bytes.write('D', bytes.indexOf('damaged'));
      writeFileSync(join(log, 'log', name), bytes);
    }
  }
  await assert.rejects(restore(index + 1), { code: 'CORRUPTION', message: /use the log of another node/ });
  assert.deepEqual(Object.keys(await stateAt(index)), ['first', 'second']);
});

test('the command line finds an entry, and takes its index or its time as printed', async (t) => {
  const { root, log, file, address, node, backup, find } = await site(t);
  await Promise.all(Array.from({ length: 1000 }, (_, number) => node.commands.place(`order-${number}`)));
  await node.commands.purge();
  await Promise.all(Array.from({ length: 20 }, (_, number) => node.commands.place(`later-${number}`)));
  const search = async (...args: string[]) => {
    const { output } = await runCommand(['inspect', log, '--find', ...args]);
    return [...output.matchAll(/input: '(.*?)'/g)].map(([, id]) => id);
  };
  assert.deepEqual(await search('order-', '--limit', '2'), ['order-998', 'order-999']);
  assert.deepEqual(await search('order-', '--limit', '2', '--from', '1'), ['order-0', 'order-1']);
  assert.match((await runCommand(['inspect', log, '--find', 'absent'])).errors, /No selected request/);

  const { output } = await runCommand(['inspect', log, '--find', 'purge']);
  const [, index = '', time = ''] = /^ *(1,\d+) .* (20\S+ \S+Z) .*'purge'/m.exec(output) ?? assert.fail(output);
  const restore = (name: string, ...args: string[]) =>
    runCommand([
      'restore',
      file,
      '--to',
      join(root, name),
      '--id',
      '1',
      '--address',
      address,
      '--cluster-name',
      name,
      ...args,
    ]);
  const byIndex = await restore('a', '--log', log, '--until', index, '--json');
  assert.equal(JSON.parse(byIndex.output).tail.lastLogId.index, (await find('purge')).logId.index - 1);
  const byTime = await restore('b', '--log', log, '--until', time);
  assert.match(byTime.output, new RegExp(`replay +entries ${backup.lastLogId.index + 1} to[^]*held permanently`));
  const mistakes = [
    ['--until', index],
    ['--log', log],
    ['--log', log, '--until', '2027-01-09 18:54'],
    ['--log', log, '--until', index, '--run-effects'],
  ];
  for (const args of mistakes) {
    assert.equal((await restore('c', ...args)).code, 64, args.join(' '));
  }
  assert.ok(!existsSync(join(root, 'c')));
});
