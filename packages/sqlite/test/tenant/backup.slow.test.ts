import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { copyFileSync, globSync, renameSync, rmSync, symlinkSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { GroupClient } from 'zlayer-groups';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';
import { runCli } from '../../src/cli/run-cli.ts';
import { sql } from '../../src/index.ts';
import { type DatabaseState, encodeBatchEntry } from '../../src/replica/batch-entry.ts';
import { encodeEnvelope } from '../../src/replica/envelope.ts';
import { isConfirmedBy } from '../../src/tenant/tenant-replica.ts';
import { insert, Shops, textsOf } from './support.ts';

/** Needs several parts. */
const LARGE = 'x'.repeat(600_000);

test("a tenant's backup is a SQLite file, from which every replica is restored", async (t) => {
  const shops = await Shops.start(3);
  t.after(() => shops.close());
  await insert(await shops.open(1, 'a'), LARGE);
  const client = new GroupClient({ endpoints: shops.host(1).locate('shop', 'a') });
  t.after(() => client.close());
  const directory = join(shops.root, 'backup');
  await shops.untilHibernated('a');
  await client.backup({ directory });
  copyFileSync(join(directory, '0.snapshot'), join(shops.root, 'copy.db'));
  const copy = new DatabaseSync(join(shops.root, 'copy.db'));
  assert.equal(copy.prepare('SELECT text FROM item').get()?.['text'], LARGE);
  copy.close();

  const replaced = await shops.open(1, 'a');
  await insert(replaced, 'mistake');
  const { position } = replaced;
  const report = await client.restore({ directory, kind: 'shop', key: 'a', replace: true });
  assert.deepEqual(report, { restoredCount: 1, skippedCount: 0 });
  const group = shops.groupOf('a');
  await until(() => shops.running.every(({ parts }) => parts.catalogue.state.groups.has(group)), 'the catalogue');
  await assert.rejects(insert(replaced, 'through the old handle'), { code: 'NO_GROUP' });
  for (const id of [1, 2, 3]) {
    await insert(await shops.open(id, 'a'), String(id));
  }
  await Promise.all(shops.running.map((host) => host.shutdown()));
  await Promise.all([1, 2, 3].map((id) => shops.start(id)));
  for (const id of [1, 2, 3]) {
    const database = await shops.open(id, 'a');
    assert.deepEqual(await database.read(textsOf), [LARGE, '1', '2', '3']);
    assert.ok(database.position > position);
  }
});

test('zlayer-sqlite backup refuses the file of a tenant on a running host, and names the command for groups', async (t) => {
  const shops = await Shops.start(1);
  t.after(() => shops.close());
  await insert(await shops.open(1, 'a'), 'text');
  const [path = ''] = globSync(join(shops.root, '**', 'db'));
  const to = join(temporaryDirectory(), 'copy.db');
  const lines: string[] = [];
  assert.equal(await runCli(['backup', path, '--to', to], (line) => lines.push(line)), 1);
  // The tenant's folder may be a link to another disk.
  const [folder, moved] = [dirname(path), join(temporaryDirectory(), 'moved')];
  renameSync(folder, moved);
  symlinkSync(moved, folder);
  assert.equal(await runCli(['backup', path, '--to', to], (line) => lines.push(line)), 1);
  assert.equal(lines.filter((line) => /is in use, .*zlayer-consensus groups backup/.test(line)).length, 2);
});

test('a forced backup of the last replica has the entries that it has not applied', async (t) => {
  const shops = await Shops.start(3, { hibernateAfterMs: 60_000 });
  t.after(() => shops.close());
  await insert(await shops.open(1, 'a'), 'committed');
  const replicaOn = (id: number) => shops.host(id).parts.replicas.awake.get(shops.groupOf('a'))?.handle;
  const survivor = replicaOn(1)?.leaderId ?? assert.fail();
  const database = await shops.open(survivor, 'a');
  const others = shops.running.filter(({ id }) => id !== survivor);
  for (const { id } of others) {
    t.mock.method(replicaOn(id)?.inbound ?? assert.fail(), 'receive', () => undefined);
  }
  const lastIndex = replicaOn(survivor)?.status.last.index ?? 0;
  const writing = insert(database, 'in the log').catch(() => undefined);
  await until(() => (replicaOn(survivor)?.status.durableIndex ?? 0) > lastIndex, 'the entry');
  await Promise.all(others.map((host) => host.shutdown()));
  const client = new GroupClient({ endpoints: [shops.peers[survivor - 1] ?? ''] });
  t.after(() => client.close());
  const directory = join(shops.root, 'backup');
  await client.backup({ directory, force: true });
  await shops.host(survivor).shutdown();
  await writing;

  const restored = await Shops.start(1);
  t.after(() => restored.close());
  const restorer = new GroupClient({ endpoints: restored.peers });
  t.after(() => restorer.close());
  await restorer.restore({ directory });
  assert.deepEqual(await (await restored.open(1, 'a')).read(textsOf), ['committed', 'in the log']);
});

const TEXTS = ['first', 'second', 'third', 'fourth'];

/**
 * Leaves only one host running, on the files of a crash after which its database is ahead of the stored commit position.
 * `change` is called with the tenant's directory before the restart.
 */
async function crashAllButOne(t: TestContext, change?: (directory: string) => void): Promise<GroupClient> {
  const shops = await Shops.start(3, { hibernateAfterMs: 60_000 });
  t.after(() => shops.close());
  const database = await shops.open(1, 'a');
  await database.run(sql`CREATE TABLE note AS SELECT 'original' AS text`);
  const { node } = shops.host(1).parts.replicas.awake.get(shops.groupOf('a')) ?? assert.fail();
  t.mock.method(node.raft.runtime.logStore, 'saveCommitted', async () => undefined);
  for (const text of TEXTS) {
    await insert(database, text);
  }
  // This also stores the catalogue's commit position.
  await shops.host(1).parts.logLoss.recordEndNow();
  await shops.host(1).parts.logLoss.recordEndNow();
  const [directory, crashed, tenant] = [join(shops.root, '1'), join(shops.root, 'crashed'), shops.directoryOf(1, 'a')];
  // Closing a file in this process would release SQLite's locks.
  execFileSync('cp', ['-a', directory, crashed]);
  await Promise.all(shops.running.map((host) => host.shutdown()));
  rmSync(directory, { recursive: true });
  renameSync(crashed, directory);
  change?.(tenant);
  await shops.start(1);
  const client = new GroupClient({ endpoints: shops.peers.slice(0, 1) });
  t.after(() => client.close());
  return client;
}

test("a forced backup verifies a crashed survivor's database against its own log", async (t) => {
  const directory = temporaryDirectory();
  await (await crashAllButOne(t)).backup({ directory, force: true });
  const restored = await Shops.start(3);
  t.after(() => restored.close());
  const restorer = new GroupClient({ endpoints: restored.peers });
  t.after(() => restorer.close());
  await restorer.restore({ directory });
  await insert(await restored.open(1, 'a'), 'new');
  for (const id of [1, 2, 3]) {
    assert.deepEqual(await (await restored.open(id, 'a')).read(textsOf), [...TEXTS, 'new']);
  }
});

test("a forced backup refuses a crashed survivor's damaged database, and says how to keep it", async (t) => {
  const client = await crashAllButOne(t, (tenant) => {
    const other = new DatabaseSync(join(tenant, 'db'));
    other.exec("UPDATE note SET text = 'changed'");
    other.close();
  });
  await assert.rejects(
    client.backup({ directory: temporaryDirectory(), force: true }),
    /does not match that host's log.*first stop host 1 and copy its data directory/,
  );
});

test('a log confirms a file only if it accepts the latest batch with the same checksum', () => {
  const stateOf = (digit: string): DatabaseState => ({ batchId: digit.repeat(32), checksum: digit.repeat(16) });
  const [oldest, previous, latest, other] = [stateOf('1'), stateOf('2'), stateOf('3'), stateOf('4')];
  const wrap = (batch: Uint8Array) => encodeEnvelope({ sender: '', wantsToken: false, holdsLease: false, batch });
  const entry = (before: DatabaseState, after: DatabaseState): Uint8Array =>
    wrap(encodeBatchEntry({ before, after, changes: new Uint8Array(0) }));
  const confirms = (...entries: Uint8Array[]) => isConfirmedBy(entries, { ...latest, previousId: previous.batchId });
  assert.ok(confirms(wrap(new Uint8Array(0)), entry(oldest, other), entry(previous, latest), entry(previous, other)));
  assert.ok(!confirms(entry(oldest, previous)));
  assert.ok(!confirms(entry(previous, { ...latest, checksum: other.checksum })));
  assert.ok(!confirms(entry(previous, other), entry(previous, latest)));
  assert.ok(!confirms(entry(latest, other), entry(previous, latest)));
});
