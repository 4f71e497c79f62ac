/** Cuts the power after each file operation of the commands that rewrite data. They run on recorded data. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { describe, type TestContext, test } from 'node:test';
import { inspectStorage, recoverQuorum } from 'zlayer-consensus/offline';
import { openStateReader } from 'zlayer-consensus-lmdb';
import { recoverDatabase } from 'zlayer-sqlite';
import { productNamed, singleNode } from '../../../test/golden/products.ts';
import { NEWEST_RELEASE, unpack } from '../../../test/golden/releases.ts';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { skipUnless } from '../../../test/support/programs.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { digestOf, powerCutsOf } from '../offline/power-cuts.ts';
import { readImage, writeImage } from '../offline/traced-disk.ts';

const mainOf = (folder: string): URL => new URL(`../../../packages/${folder}/main.ts`, import.meta.url);
const [CONSENSUS, SQLITE, ETCD] = [mainOf('cli/src'), mainOf('sqlite/src/cli'), mainOf('etcd/src/cli')];
const ITEMS = ['a', 'b', 'c'];
const BACKUP = /^backup($|\/)/;
const STORES = /^(log|snapshots|begun\.json)/;

/** A disk after a power cut. `directory` is the data directory in `root`. */
interface Remains {
  readonly root: string;
  readonly directory: string;
  readonly address: string;
  readonly isFinished: boolean;
}

/** Returns a folder that has only the product's `backup`, or only the directory of its killed node, as `data`. */
function prepare(t: TestContext, product: string, input: 'backup' | 'killed'): string {
  const root = temporaryDirectory();
  renameSync(
    join(unpack(t, NEWEST_RELEASE, `${product}.data`), input),
    join(root, input === 'killed' ? 'data' : input),
  );
  return root;
}

async function checkEachCut(
  t: TestContext,
  original: string,
  args: readonly (string | URL)[],
  check: (remains: Remains) => Promise<void>,
): Promise<void> {
  const backup = digestOf(readImage(original), BACKUP);
  const { operationCount, cuts } = await powerCutsOf(original, args);
  t.diagnostic(`${operationCount} operations, ${cuts.length} different disks`);
  const failures: Error[] = [];
  const work = async (address: string): Promise<void> => {
    for (let cut = cuts.pop(); cut !== undefined && failures.length === 0; cut = cuts.pop()) {
      const { after, image, isFinished } = cut;
      const root = temporaryDirectory();
      try {
        assert.deepEqual(digestOf(image, BACKUP), backup);
        writeImage(root, image);
        await check({ root, directory: join(root, 'data'), address, isFinished });
        rmSync(root, { recursive: true });
      } catch (cause) {
        failures.push(new Error(`after ${after}: ${cause}\n${digestOf(image).join('\n')}`, { cause }));
      }
    }
  };
  await Promise.all((await freeAddresses(4)).map(work));
  assert.ifError(failures[0]);
}

async function itemsIn(product: string, { directory, address }: Remains): Promise<readonly unknown[]> {
  const node = await productNamed(product).start(singleNode(directory, address));
  return await node.list().finally(node.stop);
}

/** The directory is empty, refuses to start, or is complete. In the first two cases, a second restore succeeds. */
async function checkRestore(product: string, remains: Remains): Promise<void> {
  const { directory, address, isFinished } = remains;
  const names = existsSync(directory) ? readdirSync(directory) : [];
  if (names.length === 0 || names.includes('unfinished-restore')) {
    assert.ok(!isFinished, 'a finished restore was lost');
    // A start takes long, so it is tried once the restore has moved something out of its staging directory.
    if (names.length > 1) {
      await assert.rejects(itemsIn(product, remains), /did not finish/);
    }
    await productNamed(product).restore(singleNode(directory, address));
  }
  assert.deepEqual(await itemsIn(product, remains), ITEMS);
}

/** Makes the last item look unapplied, and returns its index. */
async function prepareSkip(directory: string): Promise<number> {
  rmSync(join(directory, 'snapshots', 'state-checksum'));
  const { entries } = await inspectStorage({ directory, fromIndex: 1, limit: 100 });
  return entries.findLast(({ payload }) => Buffer.from(payload ?? []).includes('add'))?.logId.index ?? assert.fail();
}

async function checkRecovery(t: TestContext, product: string, { skips = false } = {}): Promise<void> {
  const root = prepare(t, product, 'killed');
  const data = join(root, 'data');
  const skipEntry = skips ? await prepareSkip(data) : undefined;
  // An unreadable verdict fences the node.
  mkdirSync(join(data, 'snapshots'), { recursive: true });
  writeFileSync(join(data, 'snapshots', 'state-verdict'), 'unreadable');
  const {
    identity: { nodeId, clusterId },
    log,
  } = await inspectStorage({ directory: data, openStateReader });
  const original = digestOf(readImage(data), STORES);
  const args = ['recover-quorum', data, `--id=${nodeId}`, '--yes', ...(skips ? [`--skip-entry=${skipEntry}`] : [])];

  await checkEachCut(t, root, [CONSENSUS, ...args], async (remains) => {
    const { directory, isFinished } = remains;
    const options = { directory, nodeId, skipEntry, openStateReader };
    const { before, verdict, skipped } = (await recoverQuorum({ ...options, dryRun: true })).plan;
    const isRecovered = before.identity.clusterId !== clusterId;
    assert.equal(before.lastLogId.index, log.lastLogId.index + (isRecovered ? 2 : 0));
    assert.equal(skipped !== null, skips && !isRecovered);
    assert.ok(isRecovered || verdict === 'fenced', 'a member of the old cluster has lost its fence');
    const copies = readdirSync(directory).filter((name) => name.startsWith('before-recovery-'));
    assert.ok(copies.length > 0 || !(skips && isRecovered), 'the original data was lost');
    for (const copy of copies) {
      assert.deepEqual(digestOf(readImage(join(directory, copy))), original);
    }
    if (verdict === 'fenced') {
      assert.ok(!isFinished, 'a finished recovery was lost');
      await recoverQuorum(options);
    }
    assert.deepEqual(await itemsIn(product, remains), skips ? ITEMS.slice(0, -1) : ITEMS);
  });
}

describe('a power cut', {
  skip: skipUnless(spawnSync('strace', ['true']).status === 0, 'the Debian package strace'),
}, () => {
  for (const product of ['consensus', 'sqlite', 'etcd']) {
    test(`leaves recover-quorum of ${product} finished or repeatable`, (t) => checkRecovery(t, product));
  }

  test('leaves --skip-entry finished or repeatable, and keeps the original data', (t) =>
    checkRecovery(t, 'consensus', { skips: true }));

  for (const [product, command, flags] of [
    ['consensus', [CONSENSUS, 'restore'], ['--id=1', '--address=127.0.0.1:1', '--to']],
    ['sqlite', [SQLITE, 'restore'], ['--to']],
    ['etcd', [ETCD, 'snapshot', 'restore'], ['--name=golden', '--data-dir']],
  ] as const) {
    test(`leaves restore of ${product} finished or repeatable`, async (t) => {
      const root = prepare(t, product, 'backup');
      const args = [...command, join(root, 'backup'), ...flags, join(root, 'data')];
      await checkEachCut(t, root, args, (remains) => checkRestore(product, remains));
    });
  }

  test('leaves recover of sqlite finished or repeatable', async (t) => {
    const root = prepare(t, 'sqlite-continuous', 'backup');
    await checkEachCut(
      t,
      root,
      [SQLITE, 'recover', join(root, 'backup'), '--to', join(root, 'db')],
      async (remains) => {
        const to = join(remains.root, 'db');
        if (!existsSync(to)) {
          assert.ok(!remains.isFinished, 'a finished recovery was lost');
          await recoverDatabase({ store: join(remains.root, 'backup'), to });
        }
        const database = new DatabaseSync(to, { readOnly: true });
        const column = (text: string): unknown[] => database.prepare(text).all().flatMap(Object.values);
        const found = [column('PRAGMA integrity_check'), column('SELECT name FROM item ORDER BY name')];
        database.close();
        assert.deepEqual(found, [['ok'], ITEMS]);
      },
    );
  });
});
