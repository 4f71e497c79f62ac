/** Follows the recipe of docs/guide/custom-adapters.md for the backup of a cluster with a custom log store. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { ConsensusNodeBuilder, startNode } from 'zlayer-consensus';
import { HttpNetwork, raftService } from 'zlayer-consensus/network/http';
import { backUpNode, restoreBackup } from 'zlayer-consensus/offline';
import { MemStateMachine } from 'zlayer-consensus/storage/memory';
import { OwnLogStore } from '../../examples/own-store/own-log-store.ts';
import { FileSnapshotStore } from '../../packages/consensus/src/adapters/storage/index.ts';
import { SILENT } from '../../packages/consensus/test/support/cluster.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const authToken = 'the-token-of-this-test';
const LINES = { initialState: (): string[] => [], apply: (lines: string[], line: string) => lines.push(line) };

async function startOnOwnStore(t: TestContext, id: number, address: string) {
  const directory = temporaryDirectory();
  const snapshotStore = new FileSnapshotStore({ directory: join(directory, 'snapshots') });
  const storage = { logStore: new OwnLogStore(directory), snapshotStore };
  const node = await new ConsensusNodeBuilder<string, number>(id, address)
    .withLogger(SILENT)
    .buildWith(storage, new MemStateMachine(LINES), new HttpNetwork({ authToken }));
  const server = createServer(raftService(node.raft, { authToken }));
  await once(server.listen(Number(address.split(':')[1]), '127.0.0.1'), 'listening');
  t.after(async () => {
    await node.shutdown();
    server.close().closeAllConnections();
  });
  return { node };
}

test('a node with a custom log store backs itself up, and the backup is restored into that store', async (t) => {
  const [voterAddress = '', restoredAddress = '', newAddress = ''] = await freeAddresses(3);
  const voter = await startOnOwnStore(t, 1, voterAddress);
  await voter.node.bootstrap();
  await voter.node.propose('first');
  await voter.node.propose('second');
  const { file } = await backUpNode(voter.node, { file: join(temporaryDirectory(), 'backup') });
  await voter.node.shutdown();

  const [directory, address] = [temporaryDirectory(), restoredAddress];
  await restoreBackup({ file, directory, nodeId: 3, address });
  const common = { ...LINES, authToken, logger: SILENT };
  const restored = await startNode({ ...common, id: 3, address, peers: [address, newAddress], directory });
  t.after(() => restored.shutdown());
  const { node } = await startOnOwnStore(t, 4, newAddress);
  await restored.addVoter(4, newAddress);
  await restored.removeMember(3);
  await restored.shutdown();
  assert.equal(await node.propose('third'), 3);
  assert.deepEqual(await node.read((lines) => lines), ['first', 'second', 'third']);
});
