/** In a log that spans the activation of cluster version 7, each entry keeps the result of its own version. */
import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { before, type TestContext, test } from 'node:test';
import { inspectStorage, restoreBackup } from 'zlayer-consensus/offline';
import { openStateReader } from 'zlayer-consensus-lmdb';
import { encodeUpgrade } from '../../packages/consensus/src/codec/session-bytes.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { callHost, productsOf, singleNode } from './products.ts';
import { copyOf, extract, formatOf, watchCommands } from './releases.ts';
import { HOLDERS, type Items, recordVersion7, startItems } from './version-7-data.ts';

const RELEASE = join(import.meta.dirname, '0.10.0');
const WAIT = { timeout: 30_000, interval: 10 };
const recorded = temporaryDirectory();

before(async () => {
  if (existsSync(RELEASE)) {
    extract(RELEASE, 'version-7', recorded);
  } else {
    await recordVersion7(recorded, (await freeAddresses(1))[0] ?? '');
  }
});

async function checkKeys({ commands }: Items): Promise<void> {
  assert.equal((await commands.add('a', { idempotencyKey: 'a' })).value, 1);
  assert.equal((await commands.add('c', { idempotencyKey: 'c' })).value, 4);
  await assert.rejects(commands.addAndThrow('undone', { idempotencyKey: 'undone' }), /after a change/);
  await assert.rejects(commands.addAndThrow('other', { idempotencyKey: 'undone' }), /key/);
}

async function checkTimers(t: TestContext, { commands, queries, timers }: Items, items: string[]): Promise<void> {
  const { atMs } = (await timers.get('century')) ?? assert.fail('the recurring timer is missing');
  await commands.addEachCentury('century');
  assert.equal((await timers.get('century'))?.atMs, atMs);
  // The timer with `graceMs` was due earlier than this one.
  await commands.addSoon('soon');
  await t.waitFor(async () => assert.deepEqual(await queries.list(), [...items, 'soon']), WAIT);
}

for (const holder of HOLDERS) {
  for (const source of ['killed', 'stopped', 'restored']) {
    test(`a ${source} ${holder} keeps its results, keys and timers`, async (t) => {
      const root = copyOf(t, join(recorded, holder));
      const items: string[] = JSON.parse(readFileSync(join(root, 'items.json'), 'utf8'));
      assert.match(items.join(), /^a,thrown,b,c,kept,random [\d.e-]+ \d+$/);
      const [address = ''] = await freeAddresses(1);
      const settings = singleNode(join(root, source), address);
      const versions = watchCommands(t);
      if (source === 'restored' && holder === 'node') {
        await restoreBackup({ file: join(root, 'backup'), directory: settings.directory, nodeId: 1, address });
      }
      const first = await startItems(holder, settings);
      try {
        if (source === 'restored' && holder === 'host') {
          await callHost('restore', settings);
        }
        assert.deepEqual(await first.queries.list(), items);
        if (source === 'killed') {
          assert.ok((versions.get('thrown') ?? assert.fail('the old entries were not replayed')) < 7);
          assert.equal(versions.get('undone'), 7);
        }
        await checkKeys(first);
        await checkTimers(t, first, items);
      } finally {
        await first.stop();
      }
      const second = await startItems(holder, settings, 1);
      const expected = [...items, 'soon', 'silent'];
      await t.waitFor(async () => assert.deepEqual(await second.queries.list(), expected), WAIT).finally(second.stop);
    });
  }
}

for (const [name, product] of productsOf(RELEASE)) {
  test(`${name}: a node that was upgraded and then killed has the items of both versions`, async (t) => {
    const directory = join(copyOf(t, join(recorded, 'products')), name);
    assert.equal(formatOf(directory), 7);
    const { entries } = await inspectStorage({ directory, fromIndex: 1, limit: 1000, openStateReader });
    const upgradeAt = entries.findIndex(({ payload }) =>
      Buffer.from(payload).includes(Buffer.from(encodeUpgrade(7, { uniqueId: () => '' }))),
    );
    assert.ok(upgradeAt > 0, 'the log has no entries before the upgrade');
    const node = await product.start(singleNode(directory, (await freeAddresses(1))[0] ?? ''));
    assert.deepEqual(await node.list().finally(node.stop), ['a', 'b', 'c', 'd']);
  });
}
