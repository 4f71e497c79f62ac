/** Data of cluster version 6 keeps its results, and gets the newest version before its first new request. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { inspectStorage, recoverQuorum, restoreBackup } from 'zlayer-consensus/offline';
import { PROTOCOL_MAX } from 'zlayer-consensus/ports';
import { GroupClient, startHost } from 'zlayer-groups';
import { freeAddresses } from '../support/free-addresses.ts';
import { singleNode } from './products.ts';
import { formatOf, unpack, watchCommands } from './releases.ts';
import { itemsApp } from './version-6-app.ts';

/** At version 6, a command that throws keeps its change. */
const RECORDED = ['a', 'thrown', 'b'];

interface Items {
  readonly commands: { add(item: string, options?: { idempotencyKey: string }): Promise<{ readonly value: number }> };
  readonly queries: { list(): Promise<string[]> };
}

async function prepare(t: TestContext, product: 'node' | 'host', source: string) {
  const root = join(unpack(t, join(import.meta.dirname, '0.9.0'), 'version-6'), product);
  const [address = ''] = await freeAddresses(1);
  const versions = watchCommands(t);
  /** Checks the recorded items, and adds one. */
  const check = async ({ commands, queries }: Items, recorded = RECORDED): Promise<void> => {
    await commands.add('c');
    assert.equal(versions.get('c'), PROTOCOL_MAX);
    assert.ok((versions.get('b') ?? 6) <= 6);
    assert.equal((await commands.add('a', { idempotencyKey: 'a' })).value, 1);
    assert.deepEqual(await queries.list(), [...recorded, 'c']);
  };
  return { settings: singleNode(join(root, source), address), backup: join(root, 'backup'), check };
}

for (const source of ['killed', 'stopped', 'restored', 'recovered']) {
  test(`a ${source} node`, async (t) => {
    const { settings, backup, check } = await prepare(t, 'node', source === 'recovered' ? 'killed' : source);
    const { directory, address } = settings;
    if (source === 'restored') {
      await restoreBackup({ file: backup, directory, nodeId: 1, address });
    } else {
      assert.equal(formatOf(settings.directory), 6);
    }
    if (source === 'recovered') {
      await recoverQuorum({ directory, nodeId: 1, address });
    }
    const node = await startNode({ ...settings, app: itemsApp });
    await check(node).finally(() => node.shutdown());
    assert.equal(formatOf(settings.directory), PROTOCOL_MAX);
  });
}

test('a node from whose log an entry was skipped', async (t) => {
  const { settings, check } = await prepare(t, 'node', 'killed');
  const { directory, address } = settings;
  const { log } = await inspectStorage({ directory });
  await recoverQuorum({ directory, nodeId: 1, address, skipEntry: log.lastLogId.index });
  const node = await startNode({ ...settings, app: itemsApp });
  await check(node, ['a', 'thrown']).finally(() => node.shutdown());
});

for (const source of ['killed', 'stopped', 'restored']) {
  test(`a ${source} group`, async (t) => {
    const { settings, backup, check } = await prepare(t, 'host', source);
    const host = await startHost({ ...settings, kinds: { items: itemsApp }, replicationFactor: 1 });
    try {
      if (source === 'restored') {
        assert.match(readFileSync(join(backup, 'manifest.jsonl'), 'utf8'), /"clusterVersion":6.*"version":2,/s);
        const client = new GroupClient({ endpoints: [settings.address] });
        await client.restore({ directory: backup }).finally(() => client.close());
      }
      await check(host.group('items', 'first'));
    } finally {
      await host.shutdown();
    }
    assert.equal(formatOf(settings.directory), PROTOCOL_MAX);
  });
}
