/** The change feed of applied requests, on a node and on a client. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { AppliedRequest } from '../../src/apply/change-feed.ts';
import { CompactedError, StoppedError } from '../../src/base/errors.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import { addressOf, type KvNode, type KvRequest, startCluster, writeMany } from '../support/cluster.ts';

type Feed = AsyncIterable<AppliedRequest<KvRequest>>;

async function take(feed: Feed, count: number): Promise<readonly AppliedRequest<KvRequest>[]> {
  const taken: AppliedRequest<KvRequest>[] = [];
  for await (const applied of feed) {
    taken.push(applied);
    if (taken.length === count) {
      break;
    }
  }
  return taken;
}

const textOf = ({ request: { key, value } }: AppliedRequest<KvRequest>): string => `${key} ${value}`;

describe('the change feed of a node', () => {
  test('yields applied requests from now on, or from an earlier index', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2] });
    await cluster.node(1).propose({ key: 'old', value: 1 });
    const newer = take(cluster.node(1).changes(), 2);
    const { logId } = await cluster.node(1).clientWrite({ key: 'a', value: 1 });
    await cluster.node(2).propose({ key: 'b', value: 2 });
    assert.deepEqual((await newer).map(textOf), ['a 1', 'b 2']);
    assert.deepEqual((await newer)[0]?.logId, logId);
    assert.deepEqual((await take(cluster.node(2).changes({ from: 1 }), 3)).map(textOf), ['old 1', 'a 1', 'b 2']);
    assert.deepEqual((await take(cluster.node(2).changes({ from: logId.index + 1 }), 1)).map(textOf), ['b 2']);
  });

  test('yields log IDs that the consumer can safely modify', async (t) => {
    const node = (await startCluster(t, { ids: [1] })).node(1);
    const { logId } = await node.clientWrite({ key: 'a', value: 1 });
    const [first] = await take(node.changes({ from: 1 }), 1);
    Object.assign(first?.logId ?? {}, { index: logId.index + 1 });
    assert.deepEqual((await take(node.changes({ from: 1 }), 1))[0]?.logId, logId);
  });

  test('yields a retried session request once, even after a restart from a snapshot', async (t) => {
    const lose = (): void => cluster.isolate(1);
    const cluster = await startCluster(t, {
      ids: [1, 2, 3],
      onApply: ({ key }, id) => {
        if (key === 'lost' && id === 1) {
          lose();
        }
      },
    });
    const session = cluster.node(2).session();
    await session.propose({ key: 'lost', value: 1 });
    await session.propose({ key: 'found', value: 2 });
    const first = (await take(cluster.node(2).changes({ from: 1 }), 2)).map(textOf);
    assert.deepEqual(first, ['lost 1', 'found 2']);
    await cluster.node(2).raft.trigger().snapshot();
    const again = await cluster.restart(2);
    assert.deepEqual((await take(again.changes({ from: 1 }), 2)).map(textOf), first);
  });

  test('ends on abort, and fails when the node stops or the log is compacted', async (t) => {
    const cluster = await startCluster(t, { ids: [1], config: { maxInSnapshotLogToKeep: 0 } });
    const node = cluster.node(1);
    const abort = new AbortController();
    const ended = take(node.changes({ signal: abort.signal }), 9);
    const stopped = assert.rejects(take(node.changes(), 9), StoppedError);
    await writeMany(node, 2);
    const slow = node.changes({ from: 1 });
    assert.equal((await slow.next()).value?.request.value, 1);
    await cutLog(node);
    await writeMany(node, 1);
    // Entries that were read in the same batch as the first one are still buffered.
    assert.equal((await slow.next()).value?.request.value, 2);
    await assert.rejects(take(node.changes({ from: 1 }), 1), (error) => {
      assert.ok(error instanceof CompactedError);
      return error.oldestIndex > 2;
    });
    abort.abort();
    assert.deepEqual((await ended).map(textOf), ['k 1', 'k 2', 'k 1']);
    await cluster.stop(1);
    await stopped;
    assert.throws(() => node.changes(), StoppedError);
  });
});

test('continues a client feed without gaps or duplicates when its node is lost', async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2, 3] });
  const client = new ConsensusClient<KvRequest>({
    endpoints: [1, 2, 3].map(addressOf),
    network: cluster.hub.network('client:1'),
    ...cluster.ports,
  });
  t.after(() => client.close());
  const changes = client.changes({ from: 1 });
  await client.propose({ key: 'k', value: 0 });
  assert.equal((await changes.next()).value?.request.value, 0);
  await cluster.stop(1);
  const rest = take(changes, 20);
  for (let value = 1; value <= 20; value += 1) {
    await client.propose({ key: 'k', value });
  }
  assert.deepEqual(
    (await rest).map(({ request }) => request.value),
    Array.from({ length: 20 }, (_, i) => i + 1),
  );
  const cut = client.changes({ from: 0 });
  assert.equal((await cut.next()).value?.request.value, 0);
});

test('serves a client feed from the only node that retains the entries, and fails if none does', async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2, 3], config: { maxInSnapshotLogToKeep: 0 } });
  const client = new ConsensusClient<KvRequest>({
    endpoints: [addressOf(1)],
    network: cluster.hub.network('client:1'),
    ...cluster.ports,
  });
  t.after(() => client.close());
  await writeMany(cluster.node(1), 2);
  await cluster.applied(cluster.node(1).metrics().lastApplied.index);
  await Promise.all([1, 2].map((id) => cutLog(cluster.node(id))));
  assert.deepEqual((await take(client.changes({ from: 1 }), 2)).map(textOf), ['k 1', 'k 2']);
  await cutLog(cluster.node(3));
  await assert.rejects(take(client.changes({ from: 1 }), 1), { code: 'COMPACTED' });
});

async function cutLog(node: KvNode): Promise<void> {
  const events = node.events();
  await node.raft.trigger().snapshot();
  for await (const { type } of events) {
    if (type === 'log-purged') {
      return;
    }
  }
}

test('starts within a batch, and gives each request its own log ID', async (t) => {
  const node = (await startCluster(t, { ids: [1] })).node(1);
  const before = node.metrics().lastApplied.index;
  // Requests that are proposed in one iteration of the event loop share an entry.
  await Promise.all(['a', 'b', 'c'].map((key) => node.propose({ key, value: 1 })));
  const seen: unknown[] = [];
  for await (const { logId, request } of node.changes({ from: before + 2 })) {
    if (seen.push([logId.index - before, request.key]) === 2) {
      break;
    }
  }
  assert.deepEqual(seen, [
    [2, 'b'],
    [3, 'c'],
  ]);
});
