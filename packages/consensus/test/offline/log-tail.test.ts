/** What a restore to a moment reads of a log, and what it says about damage there. */
import assert from 'node:assert/strict';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { openDurableStorage } from '../../src/adapters/storage/data-directory.ts';
import { MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import { FileLogStore } from '../../src/adapters/storage/wal/file-log-store.ts';
import { segmentName } from '../../src/adapters/storage/wal/log-format.ts';
import { LogView } from '../../src/adapters/storage/wal/log-view.ts';
import { readTail } from '../../src/offline/log-tail.ts';
import { backUpNode } from '../../src/offline/node-backup.ts';
import { ProgressTracker } from '../../src/offline/progress.ts';
import { restoreBackup } from '../../src/offline/restore.ts';
import { findStorage } from '../../src/offline/scan.ts';
import { addressOf } from '../support/cluster.ts';
import { type Put, Workspace, write } from './durable-cluster.ts';

/** Returns a stopped node whose log has a backup's last entry and five more in one segment, and further segments. */
async function prepare(t: TestContext) {
  const workspace = await Workspace.prepare(t);
  const [log, file] = [workspace.directory(1), workspace.at('backup')];
  const segments = join(log, 'log');
  const logStore = new FileLogStore({ directory: segments, segmentBytes: 16_384 });
  const storage = { ...(await openDurableStorage({ directory: log })), logStore };
  const stateMachine = new MemStateMachine<null, Put, number>({ initialState: () => null, apply: () => 0 });
  const node = await workspace.build(1, { storage, stateMachine });
  await node.bootstrap();
  await write(node, 1);
  const { header: backup } = await backUpNode(node, { file });
  await write(node, 5);
  await write(node, 3, 'x'.repeat(20_000));
  await node.shutdown();
  const copy = { directory: workspace.at('copy'), clusterName: 'copy', nodeId: 1, address: addressOf(2) };
  const restore = (until: number) => restoreBackup({ file, log, until, ...copy });
  /** Overwrites the record of an entry, so that the rest of its segment cannot be located either. */
  const damage = (index: number) =>
    LogView.use(segments, false, async (view) => {
      const [record] = (await Array.fromAsync(view.from(index))).flat();
      assert.equal(record?.type, 'record');
      const { segment, offset } = record.position;
      const path = join(segments, segmentName(segment));
      await writeFile(path, (await readFile(path)).fill(0xff, offset, offset + record.bytes.length));
    });
  return { log, segments, backup, last: backup.lastLogId.index, restore, damage };
}

test("damage at the backup's last entry is corruption, and not a log that ends too early", async (t) => {
  const { last, restore, damage } = await prepare(t);
  await damage(last);
  await assert.rejects(restore(last + 2), { code: 'CORRUPTION', message: new RegExp(`entry ${last} is corrupt`) });
});

test('damage after the backup names the lost entries that the moment needs', async (t) => {
  const { last, restore, damage } = await prepare(t);
  await damage(last + 2);
  for (const [until, lost] of [
    [last + 3, `entry ${last + 2}`],
    [last + 5, `entries ${last + 2} to ${last + 4}`],
  ] as const) {
    await assert.rejects(restore(until), { code: 'CORRUPTION', message: new RegExp(`lost: ${lost}: use the log`) });
  }
  assert.equal((await restore(last + 2)).tail?.lastLogId.index, last + 1);
});

test('the segments after the moment are not read', async (t) => {
  const { log, segments, backup, last } = await prepare(t);
  const paths = await findStorage(log);
  const reads = await LogView.use(segments, false, (view) =>
    Array.fromAsync(readTail({ paths, view, backup }, last + 2, new ProgressTracker({}))),
  );
  assert.deepEqual(
    reads.map((entries) => entries.map(({ logId }) => logId.index)),
    [[last + 1, last + 2]],
  );
});
