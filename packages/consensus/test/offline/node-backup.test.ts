/** A backup has released its snapshot when the call ends, so the caller may stop the node or try again. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { backUpNode } from '../../src/offline/node-backup.ts';
import { Workspace } from './durable-cluster.ts';

/** Starts a node whose snapshot readers close one turn of the event loop late. */
async function start(t: TestContext) {
  const workspace = await Workspace.prepare(t);
  const { node } = await workspace.single(1);
  await node.raft.trigger().snapshot();
  const { snapshotStore, health } = node.raft.runtime;
  const latest = snapshotStore.latest.bind(snapshotStore);
  const readers = { opened: 0, closed: 0, onOpen(): void {} };
  t.mock.method(snapshotStore, 'latest', async () => {
    const reader = (await latest()) ?? assert.fail('no snapshot');
    const close = reader.close.bind(reader);
    t.mock.method(reader, 'close', async () => {
      await close();
      await setImmediate();
      readers.closed += 1;
    });
    readers.opened += 1;
    readers.onOpen();
    return reader;
  });
  return { workspace, node, health, readers };
}

test('the snapshot is closed after a backup that succeeds, fails or finds the node fenced', async (t) => {
  const { workspace, node, health, readers } = await start(t);
  await backUpNode(node, { file: workspace.at('complete') });
  assert.deepEqual([readers.opened, readers.closed], [1, 1]);
  const onProgress = (): never => assert.fail('interrupted');
  await assert.rejects(backUpNode(node, { file: workspace.at('failed'), onProgress }), /interrupted/);
  assert.deepEqual([readers.opened, readers.closed], [2, 2]);
  readers.onOpen = () => health.state('STATE_DIVERGED', 'its state differs');
  await assert.rejects(backUpNode(node, { file: workspace.at('fenced') }), /not ready: its state differs/);
  assert.deepEqual([readers.opened, readers.closed], [3, 3]);
});
