import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ConsensusError, FatalError, IndeterminateError } from '../../src/base/errors.ts';
import type { NodeEvent } from '../../src/base/telemetry/events.ts';
import { heartbeatResponse } from '../support/core-kit.ts';
import { watch } from '../support/fake-node.ts';
import { steppedCore } from '../support/open-core.ts';
import { ScriptedPeers } from '../support/scripted-peers.ts';

const BROKEN = new Error('unexpected');

/** Each case breaks a different component; `then` makes the node use that component. */
const PLACES: readonly (readonly [string, (peers: ScriptedPeers) => void])[] = [
  [
    'the state machine',
    ({ node }) => {
      node.stateMachine.onApply = () => {
        throw BROKEN;
      };
    },
  ],
  ['the log store', ({ node }) => node.logStore.gate.failNext('append', BROKEN)],
  [
    'a connection',
    ({ network }) => {
      network.to(2).onSend = () => {
        throw BROKEN;
      };
    },
  ],
  [
    'the core',
    ({ node }) => {
      steppedCore(node.runtime.group).stepAll = () => {
        throw BROKEN;
      };
    },
  ],
  [
    'an event listener',
    ({ node }) => {
      node.runtime.waiters.add(() => {
        throw BROKEN;
      });
    },
  ],
];

for (const [where, breakAt] of PLACES) {
  test(`stops the node and notifies all callers when ${where} throws unexpectedly`, async () => {
    const peers = await new ScriptedPeers().lead();
    const { time, node, network } = peers;
    peers.silent.add(2).add(3);
    const waiting = [
      node.propose('a', { timeoutMs: 60_000 }),
      node.runtime.group.reads.position('read-index', { timeoutMs: 60_000 }),
      node.runtime.group.reads.whenApplied(1000, { timeoutMs: 60_000 }),
      node.runtime.group.changes.changeMembership({ type: 'remove-voters', ids: [3] }, {}, { timeoutMs: 60_000 }),
    ].map((call) => watch<unknown>(call));
    const iterator = node.runtime.env.events.iterate();
    peers.silent.clear();
    breakAt(peers);
    await time.advance(300);

    const { stopped } = node.runtime;
    assert.ok(stopped instanceof FatalError);
    assert.equal(stopped.cause, BROKEN);
    for (const { result } of waiting) {
      if (result?.status === 'fulfilled') {
        continue;
      }
      assert.ok(result !== null, 'a call still waits');
      const error: unknown = result.reason;
      assert.ok(error === stopped || (error instanceof IndeterminateError && error.cause !== undefined), String(error));
    }
    assert.throws(() => node.runtime.assertRunning(), stopped);
    assert.equal(network.isClosed, true);
    assert.ok(network.connections.every(({ isClosed }) => isClosed));
    for (const { gate } of [node.logStore, node.snapshotStore, node.stateMachine]) {
      assert.equal(count(gate), 1);
    }
    assert.equal(time.timerCount, 0);
    assert.ok(node.logger.lines.some(({ level }) => level === 'error'));
    const events: NodeEvent[] = [];
    for await (const event of iterator) {
      events.push(event);
    }
    assert.deepEqual(events.at(-1), { type: 'stopped', error: stopped });
    assert.equal(node.runtime.metrics().state, 'shutdown');
  });
}

function count(gate: { readonly calls: readonly string[] }): number {
  return gate.calls.filter((call) => call === 'close').length;
}

test('writes and sends nothing after a fatal error, whatever still arrives', async () => {
  const peers = await new ScriptedPeers().lead();
  const { time, node, network } = peers;
  node.runtime.fail(BROKEN);
  await time.runTurns();
  const writes = node.logStore.writes.length;
  peers.takeSent();
  peers.receive(2, {
    type: 'heartbeat-request',
    term: 99,
    epoch: 1,
    round: 1,
    commitIndex: 0,
    leaderCommitIndex: 0,
    acknowledged: { term: 0, index: 0 },
    recovery: null,
    clusterClockMs: 0,
  });
  network.to(3).events.onMessage(heartbeatResponse(1, { epoch: 1, round: 9, verifiedIndex: 2 }));
  node.runtime.group.post({ type: 'elect' });
  await time.advance(5000);
  assert.deepEqual([node.logStore.writes.length, peers.takeSent()], [writes, []]);
  assert.equal(node.runtime.status.term, 1);
});

test('reports the first failure, and lets a later shutdown join it', async () => {
  const peers = await new ScriptedPeers().lead();
  const { node } = peers;
  node.runtime.fail(BROKEN);
  const first = node.runtime.stopped;
  node.runtime.fail(new Error('second'));
  await node.shutdown();
  await node.shutdown();
  assert.equal(node.runtime.stopped, first);
  assert.equal(node.eventsOf('stopped').length, 1);
  assert.equal(node.logStore.gate.count('close'), 1);
});

test('completes a shutdown when the stores fail to close', async () => {
  const peers = await new ScriptedPeers().lead();
  const { node } = peers;
  node.stateMachine.gate.failNext('close');
  node.snapshotStore.gate.failNext('close');
  await node.shutdown();
  assert.equal(node.logStore.gate.count('close'), 1);
});

test('stops the node and completes a shutdown when a write never completes', async () => {
  const peers = await new ScriptedPeers({ storageTimeoutMs: 5000 }).lead();
  const { node, time } = peers;
  node.logStore.holdWrites();
  // The peers commit the entry without this node's disk.
  watch(node.propose('a', { timeoutMs: 60_000 }));
  await time.advance(4900);
  assert.equal(node.runtime.metrics().stopped, null);
  await time.advance(200);
  const { stopped } = node.runtime;
  assert.ok(stopped instanceof FatalError);
  assert.match(stopped.message, /timed out after \d+ ms trying to write the log .*the volume hangs/);
  const shutdown = watch(node.runtime.shutdown());
  await time.advance(4800);
  assert.equal(shutdown.status(), 'pending');
  await time.advance(300);
  assert.equal(shutdown.status(), 'fulfilled');
});

test('rejects calls immediately after the node has stopped', async () => {
  const peers = await new ScriptedPeers().lead();
  const { node } = peers;
  node.runtime.fail(BROKEN);
  const { stopped } = node.runtime;
  await assert.rejects(node.runtime.group.reads.whenApplied(1000, { timeoutMs: 1000 }), stopped ?? undefined);
  await assert.rejects(node.runtime.group.reads.position('read-index', { timeoutMs: 1000 }), stopped ?? undefined);
  await assert.rejects(node.runtime.group.changes.transfer(2, { timeoutMs: 1000 }), (error) =>
    ConsensusError.is(error),
  );
});

test('closes everything that was opened when the start fails', async () => {
  for (const place of ['logStore', 'snapshotStore', 'stateMachine'] as const) {
    const { node, network } = new ScriptedPeers();
    const broken = new Error(`no ${place}`);
    const gate: { failNext(name: 'open', error: Error): void } = node[place].gate;
    gate.failNext('open', broken);
    await assert.rejects(node.start(), broken);
    assert.equal(network.isClosed, true);
    for (const part of [node.logStore, node.snapshotStore, node.stateMachine]) {
      assert.equal(count(part.gate), 1);
    }
  }
});
