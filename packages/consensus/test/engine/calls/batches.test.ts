import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Message } from '../../../src/core/message.ts';
import { batchOf, drive, FakeCluster } from '../../support/fake-node.ts';
import { ScriptedPeers } from '../../support/scripted-peers.ts';

function appendsIn(messages: readonly Message[]): number[][] {
  return messages.flatMap((message) =>
    message.type === 'append-request' ? [message.entries.map(({ logId }) => logId.index)] : [],
  );
}

test('handles the proposals of one event loop iteration in one step, one write and one message per peer', async () => {
  const peers = await new ScriptedPeers().lead();
  const { time, node } = peers;
  const steps: number[] = [];
  peers.spyOnSteps((inputs) => steps.push(inputs));
  const answers: Promise<unknown>[] = [];
  for (let request = 0; request < 5; request += 1) {
    time.io(() => answers.push(node.propose(`a${request}`)));
  }
  for (let request = 0; request < 5; request += 1) {
    time.io(() => answers.push(node.propose(`b${request}`)));
  }
  await time.runTurn();
  assert.equal(steps.length, 1);
  assert.deepEqual(node.logStore.writes, ['append 3-3']);
  // One entry holds all ten requests.
  assert.equal(node.runtime.group.core.lastIndex, 12);
  assert.deepEqual(appendsIn(peers.takeSent(2)), [[3]]);
  assert.deepEqual(appendsIn(peers.takeSent(3)), [[3]]);
  await time.runTurns();
  assert.equal((await Promise.all(answers)).length, 10);
});

test('handles the messages, proposals and reads of one iteration in one step', async () => {
  const peers = await new ScriptedPeers().lead();
  const { time, node } = peers;
  const steps: number[] = [];
  peers.spyOnSteps((inputs) => steps.push(inputs));
  time.io(() => void node.propose('a'));
  peers.receive(2, { type: 'vote-request', term: 1, lastLogId: { term: 1, index: 1 }, transfer: false });
  time.io(() => void node.runtime.group.reads.position('read-index', { timeoutMs: 1000 }));
  time.io(() => void node.propose('b'));
  await time.runTurn();
  assert.equal(steps.length, 1);
  assert.ok((steps[0] ?? 0) >= 3, `${steps[0]} inputs in the step`);
});

test('merges later steps into one write while the disk is busy', async () => {
  const peers = await new ScriptedPeers().lead();
  const { time, node } = peers;
  node.logStore.holdWrites();
  const answers: Promise<unknown>[] = [];
  for (let turn = 0; turn < 8; turn += 1) {
    answers.push(node.propose(`t${turn}`));
    await time.runTurn();
  }
  node.logStore.gate.release();
  await time.runTurns();
  await Promise.all(answers);
  const appends = node.logStore.writes.filter((write) => write.startsWith('append'));
  assert.deepEqual(appends, ['append 3-3', 'append 4-4', 'append 5-5', 'append 6-6', 'append 7-10']);
});

test('writes and acknowledges the appends of one iteration together on a follower', async () => {
  const peers = await new ScriptedPeers().follow();
  const { time, node } = peers;
  const replies: Message[] = [];
  node.logStore.writes.length = 0;
  const [first] = await node.logStore.read(1, 2, 1);
  assert.ok(first !== undefined);
  for (const index of [2, 3, 4]) {
    const prevTerm = index === 2 ? first.logId.term : 5;
    const id = { term: 5, index };
    const entry = {
      logId: id,
      count: 1,
      kind: 'normal' as const,
      timeMs: 1,
      payload: batchOf('x'),
      membership: null,
    };
    const prevLogId = { term: prevTerm, index: index - 1 };
    const rest = { epoch: 1, round: 1, commitIndex: 0 };
    peers.receive(2, { type: 'append-request', term: 5, prevLogId, entries: [entry], ...rest }, replies);
  }
  await time.runTurn();
  assert.deepEqual(node.logStore.writes, ['append 2-4']);
  await time.runTurns();
  assert.ok(replies.some((reply) => reply.type === 'append-response' && reply.success && reply.matchIndex === 4));
});

test('shares one copy of a payload between disk and network', async () => {
  const peers = await new ScriptedPeers().lead();
  const { time, node } = peers;
  const answer = node.propose('once');
  await time.runTurn();
  const sent = peers.takeSent(2).flatMap((message) => (message.type === 'append-request' ? message.entries : []));
  const payload = sent[0]?.payload ?? assert.fail('nothing was sent');
  await time.runTurns();
  await answer;
  const [stored] = await node.logStore.read(3, 4, 1e6);
  assert.equal(stored?.payload, payload);
});

test('evicts applied and replicated entries long before the cache is full', async () => {
  const cluster = await new FakeCluster().form();
  for (let round = 0; round < 20; round += 1) {
    await drive(cluster.time, Promise.all(Array.from({ length: 50 }, () => cluster.leader.propose('x'.repeat(1000)))));
  }
  for (const { runtime } of cluster.nodes.values()) {
    assert.ok(runtime.metrics().logCacheBytes < 400_000);
  }
  await cluster.close();
});

test('appends large proposals in order, one megabyte per step', async (t) => {
  const cluster = await new FakeCluster().form();
  const { time, leader } = cluster;
  const append = t.mock.method(leader.logStore, 'append');
  const written = await drive(time, Promise.all([...'abcde'].map((text) => leader.propose(text.repeat(600_000)))));
  assert.deepEqual(
    append.mock.calls.map(({ arguments: [entries] }) => entries.length),
    [2, 2, 1],
  );
  assert.deepEqual(
    written.map(({ logId }) => logId.index),
    [3, 4, 5, 6, 7],
  );
  await cluster.close();
});
