/** Runs the three procedures for a restore in the guide to groups, against real hosts. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { startHost } from 'zlayer-groups';
import { runCommand } from '../../packages/cli/test/fake-terminal.ts';
import { list } from '../../packages/groups/test/support/kinds.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { findCodeBlocks, findSections, readRepositoryFile } from './markdown.ts';

const SILENT = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };
const LIMIT = { timeoutMs: 60_000 };
const authToken = 'the-secret-of-the-cluster';

/** Starts a cluster of one host. Its commands use the folder `backups` in place of `/backups`. */
async function startCluster(t: TestContext, backups: string) {
  const [peers, directory, tokenFile] = [await freeAddresses(1), temporaryDirectory(), join(backups, 'token')];
  const [address = ''] = peers;
  writeFileSync(tokenFile, authToken);
  const host = await startHost({ id: 1, address, peers, directory, authToken, logger: SILENT, kinds: { cart: list } });
  t.after(() => host.shutdown());
  const run = async (line: string): Promise<void> => {
    const [, ...words] = line.split(' ').map((word) => word.replace('/backups', backups));
    const connection = words[0] === 'groups' ? ['--url', address, '--token-file', tokenFile] : [];
    const { code, output, errors } = await runCommand([...words, ...connection]);
    assert.equal(code, 0, `${line}\n${output}${errors}`);
  };
  return {
    host,
    run,
    add: (item: string, keys: string[]) => Promise.all(keys.map((key) => host.group('cart', key).propose(item, LIMIT))),
    async follow(title: string): Promise<void> {
      const section = findSections(readRepositoryFile('docs/guide/groups.md'), 3).find(
        ({ heading }) => heading === title,
      );
      const [block = assert.fail(`the guide has no commands under "${title}"`)] = findCodeBlocks(section?.text ?? '');
      for (const line of block.code.trim().split('\n')) {
        await run(line);
      }
    },
    async carts(): Promise<Record<string, string>> {
      const read = async (key: string) => [key, (await host.group('cart', key).query(null, LIMIT)).join()];
      return Object.fromEntries(await Promise.all((await host.list()).groups.map(({ key }) => read(key))));
    },
  };
}

async function startWithBackup(t: TestContext, backups = temporaryDirectory()) {
  const cluster = await startCluster(t, backups);
  await cluster.add('old', ['alice', 'bob', 'carol']);
  await cluster.run('zlayer-consensus groups backup /backups/monday');
  await cluster.add('new', ['alice', 'bob', 'carol', 'dave']);
  return cluster;
}

test('restores all groups into a new cluster, once the group of an early caller is deleted', async (t) => {
  const backups = temporaryDirectory();
  await (await startWithBackup(t, backups)).host.shutdown();
  const { host, add, follow, carts } = await startCluster(t, backups);
  await add('early', ['erin']);
  await assert.rejects(follow('Restoring all groups into a new cluster'), /already has groups/);
  await host.delete('cart', 'erin', LIMIT);
  await follow('Restoring all groups into a new cluster');
  assert.deepEqual(await carts(), { alice: 'old', bob: 'old', carol: 'old' });
});

test('restores missing groups by key, and leaves the others as they are', async (t) => {
  const { host, follow, carts } = await startWithBackup(t);
  await Promise.all(['bob', 'carol'].map((key) => host.delete('cart', key, LIMIT)));
  await follow('Restoring missing groups by key');
  assert.deepEqual(await carts(), { alice: 'old,new', bob: 'old', carol: 'old', dave: 'new' });
});

test('returns one group to its backup, and saves what that discards', async (t) => {
  const { run, follow, carts } = await startWithBackup(t);
  await follow('Returning one group to its backup');
  await run('zlayer-consensus groups restore --to-key saved /backups/alice-before cart alice');
  assert.deepEqual(await carts(), { alice: 'old', saved: 'old,new', bob: 'old,new', carol: 'old,new', dave: 'new' });
});
