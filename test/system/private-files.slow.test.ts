/** Other users cannot read the data of any package, or its backups. */

import assert from 'node:assert/strict';
import { lstatSync, mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { startCoordination } from 'zlayer-coordination';
import { openDatabase } from 'zlayer-sqlite';
import { SILENT } from '../../packages/consensus/test/support/cluster.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { storeNodeOf } from '../support/store-node.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

process.umask(0o022);

async function setUp() {
  const root = temporaryDirectory();
  const [address = ''] = await freeAddresses(1);
  return { root, options: { id: 1, address, peers: [address], directory: join(root, 'data'), logger: SILENT } };
}

/** Returns the distinct modes of the files and directories below `root`. */
function modesBelow(root: string): readonly string[] {
  const all = readdirSync(root, { recursive: true, encoding: 'utf8' }).map((name) => lstatSync(join(root, name)));
  return [...new Set(all.map(({ mode }) => (mode & 0o7777).toString(8)))].sort();
}

test('keys on disk are private, also in an existing directory, until groupReadable is set', async () => {
  const { root, options } = await setUp();
  mkdirSync(options.directory, 0o755);
  for (const groupReadable of [false, true]) {
    const keys = await startCoordination({ ...options, groupReadable });
    await keys.put('greeting', 'hello');
    await storeNodeOf(keys).raft.trigger().snapshot();
    await keys.shutdown();
    assert.deepEqual(modesBelow(root), groupReadable ? ['2750', '640'] : ['600', '700']);
  }
});

for (const groupReadable of [false, true]) {
  test(`a database and its backup have the modes for groupReadable: ${groupReadable}`, async () => {
    const { root, options } = await setUp();
    const database = await openDatabase({ ...options, groupReadable, migrations: { 1: 'CREATE TABLE note (text)' } });
    await database.backup(join(root, 'backup'));
    await database.close();
    assert.deepEqual(modesBelow(root), groupReadable ? ['2750', '600', '640'] : ['600', '700']);
  });
}
