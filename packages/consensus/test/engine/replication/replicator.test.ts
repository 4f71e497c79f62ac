import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ReplicateEffect } from '../../../src/core/effect.ts';
import { logId } from '../../../src/core/ids.ts';
import type { Input } from '../../../src/core/input.ts';
import type { Message } from '../../../src/core/message.ts';
import { LogCache } from '../../../src/engine/replication/log-cache.ts';
import { Replicator } from '../../../src/engine/replication/replicator.ts';
import { fakeEnvironment } from '../../support/fake-environment.ts';
import { FakeNetwork } from '../../support/fake-network.ts';
import { basicNode, entries } from '../../support/fake-node.ts';
import { FakeLogStore } from '../../support/fake-stores.ts';
import { FakeTime, settle } from '../../support/fake-time.ts';

/** A log with entries 1 to 20, of which 11 to 20 are cached. */
async function makeKit() {
  const store = new FakeLogStore();
  await store.open({ nodeId: 1, clusterName: 'test', newInstanceId: 'i' });
  await store.append(entries(1, 1, 21));
  const cache = new LogCache(10, 1e9);
  const cached = entries(1, 11, 21);
  cache.append(cached);
  const network = new FakeNetwork();
  const kit = { store, cache, cached, network, lost: [] as number[], failures: [] as unknown[], currentTerm: 1 };
  const group = {
    core: {
      isLeader: true,
      get term() {
        return kit.currentTerm;
      },
    },
    post: (input: Input) => input.type === 'peer-unreachable' && kit.lost.push(input.peer),
  };
  const replicator = new Replicator(
    fakeEnvironment(new FakeTime(), { config: { maxPayloadBytes: 1e6 }, fail: (error) => kit.failures.push(error) }),
    { network, logStore: store, cache, group },
    { peer: 2, node: basicNode(2) },
    { onMessage: () => undefined, onUnreachable: () => undefined },
  );
  return Object.assign(kit, { replicator, connection: network.to(2) });
}

function replicate(fromIndex: number, toIndex: number, term: number = 1): ReplicateEffect {
  const prevLogId = logId(1, fromIndex - 1);
  const known = { to: 2, epoch: 3, round: 4, commitIndex: 9, isUnsized: false };
  return { type: 'replicate', ...known, term, prevLogId, fromIndex, toIndex };
}

function ranges(messages: readonly Message[]): string[] {
  return messages.map((message) =>
    message.type === 'append-request'
      ? `${message.entries[0]?.logId.index}-${message.entries.at(-1)?.logId.index}`
      : message.type,
  );
}

test('sends cached entries synchronously', async () => {
  const { replicator, connection, cached } = await makeKit();
  replicator.replicate(replicate(11, 21));
  const [message] = connection.take();
  assert.ok(message?.type === 'append-request');
  assert.deepEqual(message.entries, cached);
  const { term, epoch, round, prevLogId, commitIndex } = message;
  assert.deepEqual(
    { term, epoch, round, prevLogId, commitIndex },
    { term: 1, epoch: 3, round: 4, prevLogId: logId(1, 10), commitIndex: 9 },
  );
});

test('keeps appends in order when some entries come from the store', async () => {
  const { replicator, connection, store } = await makeKit();
  store.gate.hold('read');
  replicator.replicate(replicate(1, 6));
  replicator.replicate(replicate(6, 11));
  replicator.replicate(replicate(11, 16));
  await settle();
  assert.deepEqual(connection.sent, []);
  store.gate.release();
  await settle();
  assert.deepEqual(ranges(connection.take()), ['1-5', '6-10', '11-15']);
  replicator.replicate(replicate(16, 21));
  assert.deepEqual(ranges(connection.take()), ['16-20']);
});

test('sends an empty append that is queued behind a read, at any log position', async () => {
  const kit = await makeKit();
  for (const [fromIndex, toIndex] of [
    [1, 6],
    [6, 6],
    [21, 21],
  ] as const) {
    kit.replicator.replicate(replicate(fromIndex, toIndex));
  }
  await settle();
  assert.deepEqual([kit.connection.take().length, kit.lost], [3, []]);
});

test('does not read entries that were cached when the append was queued', async () => {
  const { replicator, connection, store, cache } = await makeKit();
  replicator.replicate(replicate(6, 11));
  replicator.replicate(replicate(11, 21));
  cache.reset(20);
  await settle();
  assert.deepEqual([ranges(connection.take()), store.gate.count('read')], [['6-10', '11-20'], 1]);
});

test('does not delay other messages while it reads from the store', async () => {
  const { replicator, connection, store } = await makeKit();
  store.gate.hold('read');
  replicator.replicate(replicate(1, 6));
  replicator.send({ type: 'timeout-now', term: 1 });
  await settle();
  assert.deepEqual(ranges(connection.take()), ['timeout-now']);
});

test('drops an append of an earlier term, before or after reading its entries', async () => {
  const kit = await makeKit();
  kit.store.gate.hold('read');
  kit.replicator.replicate(replicate(1, 6));
  kit.replicator.replicate(replicate(6, 11));
  await settle();
  kit.currentTerm = 2;
  kit.store.gate.release();
  await settle();
  assert.deepEqual([kit.connection.sent, kit.lost, kit.failures], [[], [], []]);
  assert.equal(kit.store.gate.count('read'), 1);
});

test('reports a lost message when the entries were purged in the meantime', async () => {
  const kit = await makeKit();
  await kit.store.purge(logId(1, 5));
  kit.replicator.replicate(replicate(1, 6));
  await settle();
  assert.deepEqual([kit.connection.sent, kit.lost, kit.failures], [[], [2], []]);
});

test('reports a failure when the log cannot be read', async () => {
  const kit = await makeKit();
  const broken = new Error('bad sector');
  kit.store.gate.failNext('read', broken);
  kit.replicator.replicate(replicate(1, 6));
  await settle();
  assert.deepEqual([kit.connection.sent, kit.failures], [[], [broken]]);
});

test('reports a lost message when the send queue is full', async () => {
  const kit = await makeKit();
  kit.connection.isFull = true;
  kit.replicator.replicate(replicate(11, 16));
  assert.deepEqual(kit.lost, [2]);
});
