/** `snapshotOnDemand`: the files on disk, restarts, and the offline tools. */

import assert from 'node:assert/strict';
import { cpSync, rmSync, statSync, symlinkSync, truncateSync } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { runCommand } from '../../../cli/test/fake-terminal.ts';
import { msgpackCodec } from '../../../consensus/src/codec/msgpack-codec.ts';
import { normalEntry } from '../../../consensus/src/core/entry.ts';
import { logId } from '../../../consensus/src/core/ids.ts';
import type { Trigger } from '../../../consensus/src/node/controls.ts';
import {
  backupInto,
  backupStorage,
  recoverQuorum,
  restoreBackup,
  startBackups,
  verifyStorage,
} from '../../../consensus/src/offline/index.ts';
import type { DurableStorage } from '../../../consensus/src/storage/data-directory.ts';
import { addressOf } from '../../../consensus/test/support/cluster.ts';
import { Driven } from '../../../consensus/test/support/driven.ts';
import { openStateReader } from '../../src/index.ts';
import { LmdbStateMachine } from '../../src/lmdb-state-machine.ts';
import { assertTotal, count, countUntilPurged, OnDemandCluster, snapshotFiles } from './on-demand-cluster.ts';
import { makeDirectory, namesIn, openMachine } from './state-kit.ts';

test('purges the log without a snapshot, but never beyond the state on disk', async (context) => {
  const cluster = new OnDemandCluster(context);
  const copies: { readonly path: string; readonly purgedIndex: number }[] = [];
  const prepare = ({ logStore, stateDirectory }: DurableStorage): void => {
    const purge = logStore.purge.bind(logStore);
    logStore.purge = (upTo) => {
      const path = cluster.at(`copy-${upTo.index}`);
      cpSync(`${stateDirectory}/state-1`, path, { recursive: true, filter: (name) => !name.endsWith('lock.mdb') });
      copies.push({ path, purgedIndex: upTo.index });
      return purge(upTo);
    };
  };
  const member = await cluster.single({ prepare });
  for (let round = 0; round < 3; round += 1) {
    await countUntilPurged(member);
  }
  assert.deepEqual(snapshotFiles(member), []);
  await member.node.shutdown();
  assert.ok(copies.length >= 3);
  for (const { path, purgedIndex } of copies) {
    const reader = await openStateReader(path, { isInUse: false });
    await reader.close();
    assert.ok(reader.applied.lastApplied.index >= purgedIndex, `${purgedIndex} was purged too early`);
  }
});

test('syncs the name of a state that a killed process installed, before removing the old state', async (context) => {
  const directory = makeDirectory(context);
  await (await openMachine(context, directory)).close();
  cpSync(`${directory}/state-1`, `${directory}/state-2`, { recursive: true });
  const handle = await open(directory);
  const prototype: FileHandle = Object.getPrototypeOf(handle);
  await handle.close();
  const synced: (readonly string[])[] = [];
  context.mock.method(prototype, 'sync', async function (this: FileHandle) {
    if ((await this.stat()).ino === statSync(directory).ino) {
      synced.push(namesIn(directory));
    }
  });
  await openMachine(context, directory);
  assert.deepEqual([synced, namesIn(directory)], [[['state-1', 'state-2']], ['state-2']]);
});

test('reports an upper bound for the snapshot size from a sync, with small and large rows', async (context) => {
  const machine = new Driven(
    new LmdbStateMachine<number, void>({
      directory: makeDirectory(context),
      snapshotOnDemand: true,
      apply: (transaction, length, { logId }) => transaction.table('rows').put(logId.index, 'x'.repeat(length)),
    }),
  );
  const codec = msgpackCodec<number, void>();
  await machine.open();
  for (const length of [100, 20_000]) {
    const first = machine.applied().lastApplied.index + 1;
    const payload = codec.encodeRequest(length);
    await machine.apply(Array.from({ length: 200 }, (_, i) => normalEntry(logId(1, first + i), 0, payload)));
    const reportedBytes = (await machine.replicated.syncInPlace?.()) ?? 0;
    const view = await machine.snapshot();
    const { byteLength } = await buffer(view.chunks());
    await view.close();
    assert.ok(reportedBytes >= byteLength && reportedBytes < 3 * byteLength, `${reportedBytes} for ${byteLength}`);
  }
  await machine.close();
});

test('restarts from its state and the rest of its log', async (context) => {
  const cluster = new OnDemandCluster(context);
  const before = await cluster.single();
  const total = await countUntilPurged(before);
  assert.equal((await verifyStorage({ directory: before.storage.directory, openStateReader })).isIntact, true);
  await before.node.shutdown();
  await assertTotal(await cluster.single(), total);
});

test('keeps `snapshot` at or after `purged` across a restart, and rebuilds an outdated snapshot', async (context) => {
  const cluster = new OnDemandCluster(context);
  const [leader, first] = [await cluster.single(), await cluster.start(2)];
  await leader.node.addVoter(2, addressOf(2));
  await first.node.wait().appliedIndexAtLeast(1);
  assert.ok(await first.node.raft.trigger().snapshot());
  // Restart, because the node would otherwise retain the log after that snapshot for a while.
  await first.node.raft.shutdown();
  const before = await cluster.start(2);
  while (leader.node.metrics().lastApplied.index < 20) {
    await count(leader, 1);
  }
  await before.node.wait().purged(leader.node.metrics().lastApplied);
  await before.node.raft.shutdown();

  const { node } = await cluster.start(2);
  const { snapshot, purged } = node.metrics();
  assert.deepEqual(snapshot, purged);
  assert.deepEqual((await node.raft.trigger().snapshot())?.meta.lastLogId, purged);
});

test('rejects a state that is lost or older than the log, and starts once it is put back', async (context) => {
  const cluster = new OnDemandCluster(context);
  const state = cluster.at('node-1/state');
  let total = 0;
  for (const copy of ['older', 'newest']) {
    const member = await cluster.single();
    await count(member, 1);
    // This snapshot will not help, because the log will be purged beyond it.
    await member.node.raft.trigger().snapshot();
    total = await countUntilPurged(member);
    await member.node.shutdown();
    cpSync(state, cluster.at(copy), { recursive: true });
  }
  const message =
    /no intact snapshot or state covers them: put the missing data back, or remove this node .* add it as new/;
  for (const replace of [() => undefined, () => cpSync(cluster.at('older'), state, { recursive: true })]) {
    rmSync(state, { recursive: true });
    replace();
    assert.equal((await verifyStorage({ directory: cluster.at('node-1'), openStateReader })).isIntact, false);
    await assert.rejects(cluster.single(), { code: 'CORRUPTION', message });
  }
  rmSync(state, { recursive: true });
  cpSync(cluster.at('newest'), state, { recursive: true });
  await assertTotal(await cluster.single(), total);
});

test('rejects a backup until a snapshot was requested, then includes the later writes', async (context) => {
  const cluster = new OnDemandCluster(context);
  const member = await cluster.single({ config: { snapshotLogBytesSinceLast: 2 ** 26 } });
  const [directory, file] = [member.storage.directory, cluster.at('backup')];
  const total = await countUntilPurged(member);
  await member.node.shutdown();
  await assert.rejects(backupStorage({ directory, file }), { message: /build a snapshot/ });

  const again = await cluster.single({ config: { snapshotLogBytesSinceLast: 2 ** 26 } });
  await again.node.raft.trigger().snapshot();
  // Without the snapshot, the log would be purged five times.
  for (let round = 0; round < 5; round += 1) {
    await count(again, 20);
  }
  await backupStorage({ directory, file });
  await again.node.shutdown();
  await restoreBackup({ file, directory: cluster.at('restored'), nodeId: 1, address: addressOf(1) });
  await assertTotal(await cluster.single({ directory: cluster.at('restored') }), total + 100);
});

test('never backs up from a snapshot that the log does not reach', async (context) => {
  const cluster = new OnDemandCluster(context);
  const member = await cluster.single();
  await count(member, 1);
  await member.node.raft.trigger().snapshot();
  await countUntilPurged(member);
  await member.node.shutdown();
  const backup = backupStorage({ directory: member.storage.directory, file: cluster.at('backup') });
  await assert.rejects(backup, { message: /build a snapshot/ });
  // This is what happens if the snapshot that was just built ticks out to be corrupt.
  const enoughIndex = member.node.metrics().lastApplied.index;
  const scheduled = backupInto({
    directory: member.storage.directory,
    folder: cluster.at('backups'),
    minIndex: enoughIndex,
  });
  await assert.rejects(scheduled, { message: /build a snapshot/ });
});

async function backUp(...args: readonly string[]): Promise<{ readonly code: number; readonly errors: string }> {
  const { code, errors } = await runCommand(['backup', ...args]);
  return { code, errors };
}

test('`backup` exits 1 without a recent snapshot, and 2 for a lost state or a corrupt snapshot', async (context) => {
  const cluster = new OnDemandCluster(context);
  const member = await cluster.single();
  const args = [member.storage.directory, '--to', cluster.at('backup')];
  await countUntilPurged(member);
  const { code, errors } = await backUp(...args);
  assert.equal(code, 1);
  assert.match(errors, /snapshotOnDemand.*zlayer-consensus snapshot/);
  await member.node.raft.trigger().snapshot();
  await countUntilPurged(member);
  await member.node.shutdown();
  assert.equal((await backUp(...args)).code, 1);

  cpSync(member.storage.directory, cluster.at('copy'), { recursive: true });
  rmSync(cluster.at('copy/state'), { recursive: true });
  assert.equal((await backUp(cluster.at('copy'), ...args.slice(1))).code, 2);
  truncateSync(cluster.at(`node-1/snapshots/${snapshotFiles(member)[0]}`), 10);
  assert.equal((await backUp(...args)).code, 2);
});

test('`backup` suggests --to-index when the log after the snapshot has been purged', async (context) => {
  const cluster = new OnDemandCluster(context);
  const member = await cluster.single();
  const [directory, file] = [member.storage.directory, cluster.at('backup')];
  const total = await countUntilPurged(member);
  const index = (await member.node.raft.trigger().snapshot())?.meta.lastLogId.index ?? 0;
  await countUntilPurged(member);
  await count(member, 5);
  assert.deepEqual(await backUp(directory, '--to', file, '--to-index', `${index}`), { code: 0, errors: '' });
  const other = [directory, '--to', cluster.at('other')];
  assert.match((await backUp(...other)).errors, new RegExp(`--to-index ${index}\\b`));
  await member.node.shutdown();
  const { purged, lastLogIndex } = member.node.metrics();
  const reach = new RegExp(
    `does not reach entry ${index + 1}: the log has entries ${purged.index + 1} to ${lastLogIndex},`,
  );
  assert.match((await backUp(...other, '--to-index', `${index + 1}`)).errors, reach);
  await restoreBackup({ file, directory: cluster.at('restored'), nodeId: 1, address: addressOf(1) });
  await assertTotal(await cluster.single({ directory: cluster.at('restored') }), total);
});

test('a scheduled backup saves only the snapshot when the node purges the log too quickly', async (context) => {
  const cluster = new OnDemandCluster(context);
  const member = await cluster.single();
  const total = await countUntilPurged(member);
  const { raft } = member.node;
  const snapshot = async (): ReturnType<Trigger['snapshot']> => {
    const built = await raft.trigger().snapshot();
    await countUntilPurged(member);
    await countUntilPurged(member);
    return built;
  };
  const made = Promise.withResolvers<string>();
  const logger = { ...raft.runtime.context.logger, info: () => undefined, error: made.reject };
  const runtime = { context: { nodeId: 1, logger, identity: raft.runtime.context.identity } };
  const end = startBackups(
    {
      read: (query) => member.node.read(query),
      health: () => raft.health(),
      metrics: () => raft.metrics(),
      raft: { shutdownSignal: raft.shutdownSignal, runtime, trigger: () => ({ snapshot }) },
    },
    {
      directory: member.storage.directory,
      folder: cluster.at('backups'),
      restoreIn: cluster.at('proof'),
      send: async ({ file }) => made.resolve(file),
    },
  );
  const file = await made.promise.finally(end);
  await member.node.shutdown();
  await restoreBackup({ file, directory: cluster.at('restored'), nodeId: 1, address: addressOf(1) });
  await assertTotal(await cluster.single({ directory: cluster.at('restored') }), total);
});

test('builds a snapshot on request after the option is switched off, even without new entries', async (context) => {
  const cluster = new OnDemandCluster(context);
  const [leader, before] = [await cluster.single(), await cluster.start(2)];
  await leader.node.addVoter(2, addressOf(2));
  while (leader.node.metrics().lastApplied.index < 20) {
    await count(leader, 1);
  }
  await before.node.wait().purged(leader.node.metrics().lastApplied);
  await before.node.raft.shutdown();

  const { node, storage } = await cluster.start(2, { snapshotOnDemand: false });
  assert.equal((await node.raft.trigger().snapshot())?.meta.lastLogId.index, 20);
  await backupStorage({ directory: storage.directory, file: cluster.at('backup') });
});

test('recovers a survivor from its state, which must be linked if it is stored elsewhere', async (context) => {
  const cluster = new OnDemandCluster(context);
  const [directory, stateDirectory] = [cluster.at('node-1'), cluster.at('elsewhere')];
  const [survivor, lost] = [await cluster.single({ stateDirectory }), await cluster.start(2)];
  await survivor.node.addVoter(2, addressOf(2));
  const total = await countUntilPurged(survivor);
  await Promise.all([survivor, lost].map(({ node }) => node.raft.shutdown()));

  await assert.rejects(recoverQuorum({ directory, nodeId: 1, openStateReader }), {
    message: /if the state is stored elsewhere, link it/,
  });
  symlinkSync(stateDirectory, cluster.at('node-1/state'));
  await recoverQuorum({ directory, nodeId: 1, openStateReader });
  await assertTotal(await cluster.start(1, { stateDirectory }), total);
});
