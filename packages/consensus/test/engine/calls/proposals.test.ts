/** The write path of a leader, from the call to the result. */
import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import type { NodeConfig } from '../../../src/base/config.ts';
import { SerializationError } from '../../../src/base/errors.ts';
import { logId } from '../../../src/core/ids.ts';
import { drive, type FakeNode, type Watched, watch } from '../../support/fake-node.ts';
import { settle } from '../../support/fake-time.ts';
import { heartbeat, ScriptedPeers } from '../../support/scripted-peers.ts';

/** A leader with two applied entries. Without a quorum, it appends proposals but does not commit them. */
async function startLeader(config: Partial<NodeConfig> = {}, hasQuorum: boolean = true) {
  const peers = await new ScriptedPeers(config).lead();
  if (!hasQuorum) {
    peers.silent.add(2).add(3);
  }
  const { node, time } = peers;
  return { peers, node, time, term: node.runtime.status.term };
}

/** The number of requests in each entry that was proposed. */
async function batchSizes({ logStore }: FakeNode): Promise<number[]> {
  const entries = await logStore.read(3, Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
  return entries.map(({ count }) => count);
}

function rejectionOf({ result }: Watched<unknown>): Record<string, unknown> {
  assert.equal(result?.status, 'rejected');
  return result.reason;
}

test('appends the proposals of one step as one entry, and gives each its own index and response', async () => {
  const { node, time, term } = await startLeader();
  assert.deepEqual(await drive(time, Promise.all(['a', 'b', 'c'].map((text) => node.propose(text)))), [
    { logId: logId(term, 3), response: 'done a' },
    { logId: logId(term, 4), response: 'done b' },
    { logId: logId(term, 5), response: 'done c' },
  ]);
  assert.deepEqual(await batchSizes(node), [3]);
  assert.equal(node.runtime.metrics().pendingProposals, 0);
});

test('limits a batch in requests and in bytes, and appends a larger request alone', async () => {
  const { node, time } = await startLeader({ maxPayloadEntries: 3, maxPayloadBytes: 1000 });
  const texts = [1, 1, 1, 400, 400, 400, 2000, 1].map((length) => 'x'.repeat(length));
  await drive(time, Promise.all(texts.map((text) => node.propose(text))));
  assert.deepEqual(await batchSizes(node), [3, 2, 1, 1, 1]);
});

test('appends a megabyte per step, and processes other inputs in between', async () => {
  const { peers, node, time } = await startLeader();
  const large = [1, 2, 3].map(() => node.propose('x'.repeat(2 ** 20)));
  node.runtime.group.post({ type: 'tick' });
  const inputCounts: number[] = [];
  peers.spyOnSteps((count) => inputCounts.push(count));
  await time.runTurn();
  assert.deepEqual([node.runtime.group.core.lastIndex, inputCounts.length], [3, 1]);
  assert.ok((inputCounts[0] ?? 0) > 1);
  await drive(time, Promise.all(large));
});

test('rejects a bad request alone', async (t) => {
  const { node, time, term } = await startLeader();
  const check = t.mock.method(node.runtime.codec, 'check');
  check.mock.mockImplementationOnce(() => {
    throw new SerializationError('not this one');
  }, 1);
  const [first, bad, last] = ['a', 'b', 'c'].map((text) => watch(node.propose(text)));
  await time.runTurns();
  assert.equal(bad && rejectionOf(bad)['code'], 'SERIALIZATION');
  assert.deepEqual(
    [first?.result, last?.result],
    [
      { status: 'fulfilled', value: { logId: logId(term, 3), response: 'done a' } },
      { status: 'fulfilled', value: { logId: logId(term, 4), response: 'done c' } },
    ],
  );
});

test('ends each request of a batch at its own deadline, with its log ID', async () => {
  const { node, time, term } = await startLeader({}, false);
  const long = watch(node.propose('a', { timeoutMs: 1000 }));
  const short = watch(node.propose('b', { timeoutMs: 100 }));
  await time.advance(100);
  const { code, logId: at } = rejectionOf(short);
  assert.deepEqual([code, at, long.result], ['INDETERMINATE', logId(term, 4), null]);
  assert.equal(node.runtime.metrics().pendingProposals, 1);
});

test('rejects with the abort reason while queued, and with an unknown outcome after the append', async () => {
  const { node, time, term } = await startLeader({}, false);
  const abort = new AbortController();
  const { signal } = abort;
  const appended = watch(node.propose('a', { signal }));
  await time.runTurns();
  const queued = watch(node.propose('b', { signal }));
  const reason = new Error('enough');
  abort.abort(reason);
  await assert.rejects(node.propose('c', { signal }), reason);
  await time.runTurns();
  assert.equal(rejectionOf(queued), reason);
  const { code, logId: at, cause } = rejectionOf(appended);
  assert.deepEqual([code, at, cause], ['INDETERMINATE', logId(term, 3), reason]);
  assert.deepEqual(await batchSizes(node), [1]);
  assert.equal(getEventListeners(signal, 'abort').length, 0);
});

test('removes the abort listener after the response', async () => {
  const { node, time } = await startLeader();
  const { signal } = new AbortController();
  await drive(time, node.propose('a', { signal }));
  assert.equal(getEventListeners(signal, 'abort').length, 0);
});

test('rejects proposals at the byte limit, and admits them again after a response', async () => {
  const { node, time } = await startLeader({ maxUncommittedBytes: 1000, maxRequestBytes: 1000 });
  const first = node.propose('x'.repeat(600));
  await assert.rejects(node.propose('x'.repeat(600)), { code: 'BUSY', limit: 'maxUncommittedBytes', retry: 'safe' });
  await drive(time, first);
  await time.runTurns();
  // Alone, a proposal is admitted even though its overhead takes it over the limit.
  await drive(time, node.propose('x'.repeat(990)));
});

test('drops overdue proposals under overload, but not later ones', async () => {
  const timeouts = { electionTimeoutMinMs: 5000, electionTimeoutMaxMs: 6000 };
  const { node, time } = await startLeader({ maxUncommittedBytes: 1000, maxRequestBytes: 1000, ...timeouts });
  const early = watch(node.propose('early'));
  for (let count = 0; count < 7; count += 1) {
    time.spend(100);
    await assert.rejects(node.propose('x'.repeat(990)), { code: 'BUSY' });
  }
  assert.equal((await drive(time, node.propose('late'))).logId.index, 3);
  assert.deepEqual([rejectionOf(early)['code'], rejectionOf(early)['retry']], ['BUSY', 'safe']);
});

test('rejects a proposal that must not be forwarded once another node leads', async () => {
  const { peers, node, time } = await startLeader();
  peers.receive(2, heartbeat());
  await time.runTurns();
  await assert.rejects(drive(time, node.propose('a')), { code: 'NOT_LEADER', leaderId: 2, retry: 'safe' });
});

test('rejects queued proposals with the stop error, and appended ones with an unknown outcome', async () => {
  const { node, time } = await startLeader({}, false);
  const appended = watch(node.propose('a'));
  await time.runTurns();
  const queued = watch(node.propose('b'));
  await node.shutdown();
  await settle();
  assert.deepEqual([rejectionOf(queued)['code'], rejectionOf(appended)['code']], ['STOPPED', 'INDETERMINATE']);
  assert.equal(rejectionOf(appended)['cause'], rejectionOf(queued));
});
