import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { MemHub } from '../../src/adapters/network/memory/index.ts';
import { MemLogStore, MemSnapshotStore, MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import type { Codec, SnapshotStore, SnapshotWriter } from '../../src/base/ports/index.ts';
import { type ConsensusNode, ConsensusNodeBuilder, msgpackCodec } from '../../src/index.ts';

/** A codec that cannot decode its own output for the string 'poison'. */
function forgetfulCodec(): Codec<string, number> {
  const codec = msgpackCodec<string, number>();
  return {
    ...codec,
    encodeRequest: (text) => (text === 'poison' ? Uint8Array.of(0xc1, 1) : codec.encodeRequest(text)),
  };
}

async function startNode(
  t: TestContext,
  id: number,
  hub: MemHub,
  snapshotStore: SnapshotStore = new MemSnapshotStore(),
): Promise<ConsensusNode<string, number>> {
  const texts = new MemStateMachine<string[], string, number>({
    initialState: () => [],
    apply: (state, text) => state.push(text),
  });
  const node = await new ConsensusNodeBuilder<string, number>(id, `node-${id}`)
    .withConfig({ snapshotLogsSinceLast: 0, maxInSnapshotLogToKeep: 0 })
    .withCodec(forgetfulCodec())
    .buildWith({ logStore: new MemLogStore(), snapshotStore }, texts, hub.network(`node-${id}`));
  t.after(() => node.shutdown());
  return node;
}

test('never appends a request that cannot be decoded again, on whichever node it is proposed', async (t) => {
  const hub = new MemHub();
  const [leader, follower] = [await startNode(t, 1, hub), await startNode(t, 2, hub)];
  await leader.bootstrap();
  await leader.addVoter(2, 'node-2');
  const { lastLogIndex } = leader.metrics();
  for (const node of [leader, follower]) {
    await assert.rejects(() => node.propose('poison'), { code: 'SERIALIZATION', message: /not appended/ });
  }
  assert.equal(leader.metrics().lastLogIndex, lastLogIndex);
  assert.equal(await follower.propose('good'), 1);
});

/** Flips a bit before the write, as faulty memory would, so that the store's checksums cover the corrupt data. */
class FaultyStore extends MemSnapshotStore {
  isFaulty = true;

  override async create(...args: Parameters<MemSnapshotStore['create']>): Promise<SnapshotWriter> {
    const writer = await super.create(...args);
    const write = writer.write.bind(writer);
    writer.write = async (chunk) => {
      const damaged = Uint8Array.from(chunk);
      if (this.isFaulty) {
        damaged[4] = 0xff;
      }
      await write(damaged);
    };
    return writer;
  }
}

test('does not publish a snapshot that cannot be read back, and retains the log', async (t) => {
  const store = new FaultyStore();
  const node = await startNode(t, 1, new MemHub(), store);
  await node.bootstrap();
  await node.propose('a');
  await assert.rejects(() => node.raft.trigger().snapshot(), { code: 'SNAPSHOT', message: /corrupt/ });
  assert.equal(await store.latest(), null);
  assert.equal(node.metrics().purged.index, 0);
  store.isFaulty = false;
  await node.raft.trigger().snapshot();
  assert.equal((await store.latest())?.snapshot.meta.lastLogId.index, node.metrics().lastApplied.index);
});
