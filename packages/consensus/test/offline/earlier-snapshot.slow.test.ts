/** The earlier snapshot in a directory of release 0.3.0. */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { productNamed, singleNode } from '../../../../test/golden/products.ts';
import { RELEASES, unpack } from '../../../../test/golden/releases.ts';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { inspectStorage, verifyStorage } from '../../src/offline/index.ts';

async function prepare(t: TestContext) {
  const release = RELEASES.find((path) => path.endsWith('0.3.0')) ?? assert.fail();
  const directory = join(unpack(t, release, 'consensus.data'), 'stopped');
  const settings = singleNode(directory, (await freeAddresses(1))[0] ?? '');
  const config = { ...settings.config, maxInSnapshotLogToKeep: 1 };
  const [current = assert.fail()] = (await inspectStorage({ directory })).snapshots;
  const start = () => productNamed('consensus').start({ ...settings, config });
  return { directory, current, earlier: join(directory, 'snapshots', 'earlier-snapshot'), start };
}

test('is removed with its log once the state has loaded', async (t) => {
  const { directory, current, earlier, start } = await prepare(t);
  const node = await start();
  try {
    assert.deepEqual(await node.list(), ['a', 'b', 'c']);
    assert.ok(!existsSync(earlier));
    assert.equal((await inspectStorage({ directory })).log.lastPurged.index, current.snapshot.meta.lastLogId.index - 1);
  } finally {
    await node.stop();
  }
});

test('stays if the current snapshot is corrupt, and prevents a replay until an operator removes it', async (t) => {
  const { directory, current, earlier, start } = await prepare(t);
  const bytes = await readFile(current.path);
  const at = bytes.readUInt32LE(16) + 10;
  await writeFile(current.path, bytes.fill(bytes.readUInt8(at) ^ 1, at, at + 1));
  const startAndStop = async () => await (await start()).stop();
  await assert.rejects(startAndStop, { code: 'CORRUPTION' });
  await assert.rejects(startAndStop, { code: 'CORRUPTION', message: /remove snapshots\/earlier-snapshot/ });
  assert.equal((await verifyStorage({ directory })).nextStart?.problems[0]?.type, 'gap');
  await rm(earlier);
  const node = await start();
  assert.deepEqual(await node.list().finally(node.stop), ['a', 'b', 'c']);
});
