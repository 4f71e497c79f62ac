/**
 * Runs three processes of each product as in a locked-down container. All have a read-only root, no home and an
 * arbitrary user ID. Nodes 1 and 2 have no temporary folder, and node 3 has one of 2 MB.
 */
import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';

import { skipUnless } from '../../support/programs.ts';
import { canRestrict } from '../../support/sandbox.ts';
import { type Failure, RestrictedCluster, retry } from './cluster.ts';
import { type Product, STARTERS } from './products.ts';

const skip = skipUnless(canRestrict(), 'user and mount namespaces, and util-linux');

const SHORTAGE_MS = 5000;

/** Asserts that each error names the missing resource and a remedy, and says that the call had no effect. */
function assertExplained(failures: readonly Failure[], resource: RegExp, remedy: RegExp): void {
  const required = [resource, remedy, /not applied/];
  const unexplained = failures.filter(({ message }) => !required.every((pattern) => pattern.test(message)));
  assert.deepEqual([...new Set(unexplained.map(({ call, message }) => `${call}: ${message}`))], []);
}

async function withoutDescriptors(cluster: RestrictedCluster): Promise<void> {
  // The third node can still send large writes, which the others must apply.
  const restoreLimits = await Promise.all([1, 2].map((id) => cluster.exhaustDescriptors(id)));
  const shortage = delay(SHORTAGE_MS).finally(() => Promise.all(restoreLimits.map((restore) => restore())));
  const [failures] = await Promise.all([cluster.callUntil([1, 2], shortage), cluster.callUntil([3], shortage)]);
  // A failed snapshot or replica is retried only after a pause.
  await retry(async () => assert.deepEqual(await cluster.callOnce([1, 2]), []));
  await cluster.check();
  assertExplained(failures, /too many files open/, /raise its limit/);
}

async function withReadOnlyRoot(cluster: RestrictedCluster): Promise<void> {
  // Node 2 misses entries that the others compact, so it needs a snapshot or a copy of the database.
  await cluster.member(2).kill();
  assert.deepEqual(await cluster.callOnce([1]), []);
  await cluster.writeMany(1, 40);
  await cluster.start(2);
  assert.deepEqual(await cluster.callOnce([2]), []);
  await cluster.check();
}

async function withSmallTemporaryFolder(cluster: RestrictedCluster): Promise<void> {
  const failures = await cluster.callOnce([3]);
  await cluster.writeMany(3, 1);
  await cluster.check();
  assertExplained(failures, /temporary folder/, /SQLITE_TMPDIR/);
  const needsSpace = ['sqlite', 'tenants'].includes(cluster.product) ? ['rewrite', 'sort'] : [];
  assert.deepEqual(failures.map(({ call }) => call).sort(), needsSpace);
}

/** Runs the commands that read a backup, and restores it. Only the volume of the restored node is writable. */
async function withReadOnlyBackups(t: TestContext, cluster: RestrictedCluster): Promise<void> {
  const { product } = cluster;
  const backup = await cluster.backUp();
  const backedUpAtMs = Date.now();
  if (product === 'lmdb') {
    const reader = await RestrictedCluster.prepare(t, product, 1);
    await assert.rejects(reader.run('cli', 'verify', cluster.directoryOf(1)), /without write access while a node runs/);
  }
  // One node stops gracefully, and the others leave their files as after a crash.
  await cluster.member(1).kill('SIGTERM');
  await Promise.all([2, 3].map((id) => cluster.member(id).kill()));
  const [stopped, killed] = [cluster.directoryOf(1), cluster.directoryOf(2)];
  const restored = await RestrictedCluster.prepare(t, product, 1);
  const [directory, address] = [restored.directoryOf(1), restored.addressOf(1)];
  const inspectAll = async (path: string): Promise<void> => {
    await restored.run('cli', 'verify', path);
    await restored.run('cli', 'inspect', path, '--state');
  };
  if (product === 'sqlite') {
    await restored.run('sqlite', 'verify', backup, stopped, killed);
    await restored.run('sqlite', 'compare', backup, backup);
    await restored.run('sqlite', 'backup', killed, '--to', `${directory}-copy.db`);
    await restored.run('sqlite', 'history', cluster.store);
    await restored.run('sqlite', 'recover', cluster.store, '--to', `${directory}-recovered.db`);
    await restored.run('sqlite', 'restore', backup, '--to', directory);
    const seeded = await RestrictedCluster.prepare(t, product, 1);
    await seeded.start(1, { from: backup });
    cluster.ledger.check('the import', await seeded.member(1).call('list'), backedUpAtMs);
    await restored.start(1);
  } else if (product === 'groups' || product === 'tenants') {
    await (product === 'groups' ? inspectAll(backup) : restored.run('cli', 'verify', backup));
    await restored.start(1, { isRestoring: true });
    const access = ['--url', `http://${address}`, '--token-file', restored.tokenFile];
    await restored.run('cli', 'groups', 'restore', backup, ...access);
  } else if (product === 'etcd') {
    await restored.run('etcd', 'snapshot', 'restore', backup, '--data-dir', directory, '--name', 'member-1');
    await restored.start(1);
  } else {
    await inspectAll(backup);
    await inspectAll(killed);
    await restored.run('cli', 'inspect', backup);
    await restored.run('cli', 'compare', stopped, killed);
    await restored.run('cli', 'restore', backup, '--to', directory, '--id', '1', '--address', address);
    await restored.start(1);
  }
  cluster.ledger.check('the restored node', await restored.member(1).call('list'), backedUpAtMs);
}

describe('in a restricted environment', { skip, concurrency: 2 }, () => {
  // Safe: these are the keys of `STARTERS`.
  for (const product of Object.keys(STARTERS) as Product[]) {
    test(product, { concurrency: 1 }, async (t) => {
      const cluster = await RestrictedCluster.prepare(t, product, 3);
      await cluster.form();
      // This comes first, so that the shortage also meets the modules that a node loads on first use.
      await t.test('survives five seconds without file descriptors', () => withoutDescriptors(cluster));
      await t.test('serves every call with a read-only root, and no temporary folder', () => withReadOnlyRoot(cluster));
      await t.test('explains the calls that exceed a small temporary folder', () => withSmallTemporaryFolder(cluster));
      await t.test('reads backups on a read-only mount', () => withReadOnlyBackups(t, cluster));
    });
  }
});
