/** Writes through `Raft`: their order, their responses, and what each node applies. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { NotLeaderError, PayloadTooLargeError, SerializationError } from '../../../src/base/errors.ts';
import type { LogStore } from '../../../src/base/ports/log-store.ts';
import type { AppliedState, Commands } from '../../../src/base/ports/state-machine.ts';
import type { LogId } from '../../../src/core/ids.ts';
import {
  addressOf,
  type KvRequest,
  type KvResponse,
  type Member,
  startCluster,
  writeMany,
} from '../../support/cluster.ts';
import { override } from '../../support/override.ts';

const requestsOf = ({ journal }: Member): readonly KvRequest[] => journal.map(({ request }) => request);
const indexesOf = ({ journal }: Member): readonly number[] => journal.map(({ context }) => context.logId.index);

describe('client writes', () => {
  test('concurrent clients all succeed, and every node applies the same sequence', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3], config: { snapshotLogsSinceLast: 500 } });
    const leader = await cluster.leader();
    const { term } = leader.raft.runtime.status;
    const client = async (key: string): Promise<void> => await writeMany(leader, 100, key);
    await Promise.all(['a', 'b', 'c', 'd', 'e', 'f'].map(client));
    const { lastLogIndex, currentTerm } = leader.metrics();
    await cluster.applied(lastLogIndex);
    assert.equal(currentTerm, term, 'leadership is unchanged');
    const [first, ...others] = cluster.ids.map((id) => requestsOf(cluster.member(id)));
    assert.equal(first?.length, 600);
    for (const other of others) {
      assert.deepEqual(other, first);
    }
    const { snapshot } = await leader.wait().metrics((m) => m.snapshot.index > 0, 'a snapshot');
    assert.ok(snapshot.index >= 499 && snapshot.index < 600, `snapshot at ${snapshot.index}`);
  });

  test('pipelined writes each get their own response and LogId', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    const { raft } = await cluster.leader();
    const first = raft.clientWrite({ key: 'foo', value: 2 });
    const second = raft.clientWrite({ key: 'foo', value: 3 });
    const [a, b] = await Promise.all([first, second]);
    assert.deepEqual([a.data, b.data], [null, 2]);
    assert.equal(b.logId.index, a.logId.index + 1);
    assert.equal(b.logId.term, a.logId.term);
  });

  test('an ignored failure of clientWriteFf is not an unhandled rejection', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    const { raft } = await cluster.leader();
    const ignored = cluster.ids.map((id) => cluster.node(id).raft.clientWriteFf({ key: 'a', value: 1 }));
    // An unhandled rejection would fail this test.
    await raft.clientWriteFf({ key: 'a', value: 2 });
    const outcomes = (await Promise.allSettled(ignored)).map(({ status }) => status);
    assert.deepEqual(outcomes.toSorted(), ['fulfilled', 'rejected', 'rejected']);
  });

  test('a learner applies every entry exactly once, in order', async (t) => {
    const cluster = await startCluster(t, { ids: [1], learners: [2] });
    const learner = cluster.node(2);
    let lastSeen = 0;
    let wentBack = false;
    const watching = (async () => {
      for await (const { lastApplied } of learner.raft.watch()) {
        wentBack ||= lastApplied.index < lastSeen;
        lastSeen = lastApplied.index;
      }
    })();
    await writeMany(cluster.node(1), 10_000);
    const { lastLogIndex } = cluster.node(1).metrics();
    await cluster.applied(lastLogIndex);
    await cluster.stop(2);
    await watching;
    assert.equal(wentBack, false);
    assert.equal(lastSeen, lastLogIndex);
    for (const id of [1, 2]) {
      const indexes = indexesOf(cluster.member(id));
      assert.equal(indexes.length, 10_000);
      assert.ok(indexes.every((index, position) => position === 0 || index > (indexes[position - 1] ?? 0)));
    }
    assert.deepEqual(requestsOf(cluster.member(2)), requestsOf(cluster.member(1)));
  });

  test('the application sees only its own requests, and each entry has one result', async (t) => {
    const positions: AppliedState[] = [];
    const cluster = await startCluster(t, {
      ids: [1],
      spares: [2],
      adapt: (parts, id) => {
        const { stateMachine } = parts;
        const apply = (commands: Commands<KvRequest, KvResponse>) => {
          assert.equal(stateMachine.apply(commands), undefined);
          if (id === 1) {
            positions.push(commands.applied);
          }
        };
        return { ...parts, stateMachine: override(stateMachine, { apply }) };
      },
    });
    const node = cluster.node(1);
    await node.addLearner(2, addressOf(2));
    await node.propose({ key: 'a', value: 1 });
    await node.propose({ key: 'a', value: 2 });
    const { journal } = cluster.member(1);
    assert.deepEqual(
      journal.map(({ request }) => request.value),
      [1, 2],
    );
    // Entry 1 is the initial membership, 2 the leader's blank entry and 3 the learner. The two requests follow.
    assert.equal(positions.at(-1)?.lastApplied.index, 5);
    assert.equal(positions.at(-1)?.membership.logId.index, 3);
  });

  test('writes and membership changes succeed on a slow network', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1],
      learners: [2, 3],
      config: { electionTimeoutMinMs: 1000, electionTimeoutMaxMs: 2000, heartbeatIntervalMs: 100 },
    });
    cluster.hub.delay({ minMs: 0, maxMs: 50 });
    const node = cluster.node(1);
    await node.propose({ key: 'a', value: 1 });
    await node.changeMembership([1, 2, 3]);
    await node.propose({ key: 'a', value: 2 });
    await cluster.applied(node.metrics().lastLogIndex);
    assert.deepEqual(
      [1, 2, 3].map((id) => cluster.node(id).metrics().state),
      ['leader', 'follower', 'follower'],
    );
    assert.deepEqual(
      [1, 2, 3].map((id) => cluster.value(id, 'a')),
      [2, 2, 2],
    );
  });

  test('the committed LogId is stored before the entries are applied', async (t) => {
    const saved = new Map<number, LogId>();
    const tooEarly: string[] = [];
    const cluster = await startCluster(t, {
      ids: [1, 2, 3],
      adapt: (parts, id) => ({ ...parts, logStore: notingCommitted(parts.logStore, (logId) => saved.set(id, logId)) }),
      onApply: ({ key, value }, id) => {
        const index = saved.get(id)?.index ?? 0;
        // The first write of this test is entry 3.
        if (index < Number(value) + 2) {
          tooEarly.push(`node ${id} applied ${key}=${value} with committed ${index}`);
        }
      },
    });
    const leader = await cluster.leader();
    await writeMany(leader, 10);
    const { lastLogIndex } = leader.metrics();
    await cluster.applied(lastLogIndex);
    assert.equal(lastLogIndex, 12);
    assert.deepEqual(tooEarly, []);
    for (const id of cluster.ids) {
      await cluster.stop(id);
      const { committed } = await cluster
        .member(id)
        .logStore.open({ nodeId: id, clusterName: 'test', newInstanceId: 'x' });
      assert.equal(committed.index, lastLogIndex);
      await cluster.member(id).logStore.close();
    }
  });

  test('a follower rejects a write and names the leader', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2] });
    const error = await cluster
      .node(2)
      .raft.clientWrite({ key: 'a', value: 1 })
      .catch((e: unknown) => e);
    assert.ok(error instanceof NotLeaderError);
    assert.deepEqual([error.leaderId, error.leaderNode?.addr], [1, addressOf(1)]);
    assert.equal(cluster.node(1).metrics().lastLogIndex, 2);
  });

  test('a request that cannot be encoded or is too large never enters the log', async (t) => {
    const cluster = await startCluster(t, { ids: [1], config: { maxRequestBytes: 1000 } });
    const node = cluster.node(1);
    // A JavaScript caller can violate the type.
    const unencodable = { key: 'a', value: (() => 1) as unknown as number };
    await assert.rejects(node.raft.clientWrite(unencodable), SerializationError);
    await assert.rejects(node.propose(unencodable), SerializationError);
    const large = { key: 'a', value: 'x'.repeat(1000) };
    for (const call of [node.raft.clientWrite(large), node.propose(large)]) {
      const error = await call.catch((e: unknown) => e);
      assert.ok(error instanceof PayloadTooLargeError);
      assert.equal(error.limitBytes, 1000);
      assert.ok(error.sizeBytes > 1000);
    }
    await node.propose({ key: 'a', value: 1 });
    assert.equal(node.metrics().lastLogIndex, 3);
  });

  test('a timeout that is not a positive number is rejected as invalid', async (t) => {
    const cluster = await startCluster(t, { ids: [1] });
    const { raft } = cluster.node(1);
    for (const timeoutMs of [0, -1, Number.NaN, Number.POSITIVE_INFINITY]) {
      await assert.rejects(raft.clientWrite({ key: 'a', value: 1 }, { timeoutMs }), RangeError);
      await assert.rejects(raft.ensureLinearizable({ timeoutMs }), RangeError);
      assert.throws(() => raft.wait(timeoutMs), RangeError);
    }
  });
});

function notingCommitted(store: LogStore, note: (committed: LogId) => void): LogStore {
  const saveCommitted = (committed: LogId): Promise<void> => {
    note(committed);
    return store.saveCommitted(committed);
  };
  return override(store, { saveCommitted });
}
