import assert from 'node:assert/strict';
import { test } from 'node:test';
import { watch } from '../../support/fake-node.ts';
import { ScriptedPeers } from '../../support/scripted-peers.ts';

interface Streaming {
  readonly peers: ScriptedPeers;
  /** The reasons with which the transfer to node 3 was aborted. */
  readonly reasons: unknown[];
}

/** Creates a leader that is streaming a snapshot to node 3, which does not respond. */
async function streaming(): Promise<Streaming> {
  const peers = await new ScriptedPeers({ snapshotLogsSinceLast: 4, maxInSnapshotLogToKeep: 0 }).lead();
  const { time, node, network } = peers;
  peers.silent.add(3);
  const reasons: unknown[] = [];
  let isStreaming = false;
  network.to(3).onSnapshot = (_piece, { signal }) => {
    isStreaming = true;
    return new Promise((_resolve, reject) =>
      signal.addEventListener('abort', () => {
        reasons.push(signal.reason);
        reject(signal.reason);
      }),
    );
  };
  for (let request = 0; request < 20; request += 1) {
    watch(node.propose(`r${request}`));
    await time.advance(10);
  }
  peers.silent.delete(3);
  await time.until(() => isStreaming);
  return { peers, reasons };
}

test('aborts transfers and closes the snapshot when leadership is lost', async () => {
  const { peers, reasons } = await streaming();
  const { time, node } = peers;
  assert.equal(node.snapshotStore.openReaders, 1);
  node.runtime.group.post({ type: 'step-down' });
  await time.runTurns();
  assert.match(String(reasons[0]), /is no longer the leader/);
  assert.equal(node.snapshotStore.openReaders, 0);
});

test('aborts transfers and the build in progress on shutdown', async () => {
  const { peers, reasons } = await streaming();
  const { time, node } = peers;
  node.stateMachine.gate.hold('chunk');
  for (let request = 0; request < 10; request += 1) {
    watch(node.propose(`s${request}`));
  }
  await time.runTurns();
  assert.equal(node.stateMachine.openViews, 1);
  const published = node.snapshotStore.gate.count('publish');
  const stopped = watch(node.runtime.shutdown());
  await time.runTurns();
  assert.match(String(reasons[0]), /the node is stopping/);
  assert.deepEqual([stopped.status(), node.stateMachine.gate.count('close')], ['pending', 0]);
  node.stateMachine.gate.release();
  await time.runTurns();
  assert.equal(stopped.status(), 'fulfilled');
  assert.deepEqual(
    [node.stateMachine.openViews, node.snapshotStore.openWriters, node.snapshotStore.openReaders],
    [0, 0, 0],
  );
  assert.equal(node.snapshotStore.gate.count('publish'), published);
});
