/** Client sessions with an on-disk state. They are stored in the same transaction as their requests' changes. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { MemHub } from '../../../consensus/src/adapters/network/memory/index.ts';
import { openDurableStorage } from '../../../consensus/src/adapters/storage/data-directory.ts';
import { encodeRegistration, putSessionHeader } from '../../../consensus/src/codec/session-bytes.ts';
import type { ConsensusNode } from '../../../consensus/src/node/consensus-node.ts';
import { ConsensusNodeBuilder } from '../../../consensus/src/node/consensus-node-builder.ts';
import { LmdbStateMachine } from '../../src/store/lmdb-state-machine.ts';
import { makeDirectory } from './state-kit.ts';

type Node = ConsensusNode<number, { readonly total: number }>;

async function startNode(context: TestContext, directory: string): Promise<Node> {
  const storage = await openDurableStorage({ directory });
  const machine = new LmdbStateMachine<number, { readonly total: number }>({
    directory: storage.stateDirectory,
    apply(transaction, add) {
      const totals = transaction.table<string, number>('totals');
      const total = (totals.get('total') ?? 0) + add;
      totals.put('total', total);
      return { total };
    },
  });
  const node = await new ConsensusNodeBuilder<number, { readonly total: number }>(1, 'a:1').buildWith(
    storage,
    machine,
    new MemHub().network('a:1'),
  );
  context.after(() => node.shutdown());
  await node.bootstrapIfNeeded({ peers: [node.address] });
  await node.wait().state('leader');
  return node;
}

/** Sends a request with an explicit sequence number, as a client does when it retries. */
const send = (node: Node, sessionId: number, number: number, acknowledgedUpTo = 0): Promise<unknown> => {
  const payload = node.raft.runtime.codec.encodeForSession(5);
  putSessionHeader(payload, sessionId, number, acknowledgedUpTo);
  return node.raft.write(payload, {}, (_logId, response) => response);
};

test('applies a request once when it is retried after restarts and snapshots', async (context) => {
  const directory = makeDirectory(context);
  const first = await startNode(context, directory);
  const sessionId = await first.raft.write(encodeRegistration(600_000), {}, ({ index }) => index);
  assert.deepEqual(await send(first, sessionId, 1), { total: 5 });
  assert.deepEqual(await send(first, sessionId, 2), { total: 10 });
  await first.shutdown();

  const second = await startNode(context, directory);
  assert.deepEqual(await send(second, sessionId, 2), { total: 10 });
  assert.deepEqual(await send(second, sessionId, 1), { total: 5 });
  assert.deepEqual(await send(second, sessionId, 3, 2), { total: 15 });
  assert.equal((await second.session().propose(1)).total, 16);
  await second.raft.trigger().snapshot();
  await second.shutdown();

  const third = await startNode(context, directory);
  assert.deepEqual(await send(third, sessionId, 3, 2), { total: 15 });
  await assert.rejects(send(third, sessionId, 2), { code: 'SESSION_EXPIRED' });
  assert.equal((await third.propose(1)).total, 17);
});
