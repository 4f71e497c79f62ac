/** Proposals through any node, and the errors that they fail with. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import {
  BusyError,
  ConsensusError,
  FatalError,
  IndeterminateError,
  NoClusterError,
  NotLeaderError,
  PayloadTooLargeError,
  SerializationError,
  StoppedError,
  TimeoutError,
} from '../../src/base/errors.ts';
import { addressOf, startCluster } from '../support/cluster.ts';

const failureOf = async (call: Promise<unknown>): Promise<unknown> =>
  await call.then(
    () => null,
    (e: unknown) => e,
  );

describe('proposals', () => {
  test('are accepted by any node, and resolve with the response of the state machine', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2], learners: [3] });
    assert.equal(await cluster.node(1).propose({ key: 'a', value: 1 }), null);
    assert.equal(await cluster.node(2).propose({ key: 'a', value: 2 }), 1);
    assert.equal(await cluster.node(3).propose({ key: 'a', value: 3 }), 2);
    const error = await failureOf(cluster.node(2).propose({ key: 'a', value: 4 }, { forward: false }));
    assert.ok(error instanceof NotLeaderError);
    assert.deepEqual([error.leaderId, error.leaderNode?.addr, error.retry], [1, addressOf(1), 'safe']);
    assert.equal(await cluster.node(1).propose({ key: 'a', value: 5 }, { forward: false }), 3);
  });

  test('do not wait for a heartbeat when forwarded', async (t) => {
    const config = { heartbeatIntervalMs: 5000, electionTimeoutMinMs: 20_000, electionTimeoutMaxMs: 30_000 };
    const cluster = await startCluster(t, { ids: [1, 2], config });
    for (let value = 0; value < 5; value += 1) {
      await cluster.node(2).propose({ key: 'a', value }, { timeoutMs: 2000 });
    }
    assert.equal(cluster.value(1, 'a'), 4);
  });

  test('wait for a leader until their deadline', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    await cluster.node(1).propose({ key: 'a', value: 1 });
    await cluster.stop(1);
    const responses = await Promise.all([2, 3].map((id) => cluster.node(id).propose({ key: `from ${id}`, value: id })));
    assert.deepEqual(responses, [null, null]);
    assert.equal(await cluster.node(2).propose({ key: 'a', value: 2 }), 1);
  });

  test('fail as not applied if there is no leader before the deadline', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2] });
    await cluster.stop(1);
    const error = await failureOf(cluster.node(2).propose({ key: 'a', value: 1 }, { timeoutMs: 900 }));
    assert.ok(ConsensusError.is(error) && error.retry === 'safe', String(error));
    await cluster.startNode(1);
    assert.equal(await cluster.node(2).propose({ key: 'a', value: 2 }), null);
  });

  test('are rejected immediately by a node that belongs to no cluster', async (t) => {
    const cluster = await startCluster(t, { ids: [1], isFormed: false });
    const error = await failureOf(cluster.node(1).propose({ key: 'a', value: 1 }, { timeoutMs: 60_000 }));
    assert.ok(error instanceof NoClusterError);
  });

  test('fail with INDETERMINATE on a leader that lost its quorum, if no new leader emerges', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    cluster.isolate(1);
    const short = failureOf(cluster.node(1).propose({ key: 'a', value: 1 }, { timeoutMs: 50 }));
    const abort = new AbortController();
    const aborted = failureOf(cluster.node(1).propose({ key: 'b', value: 1 }, { signal: abort.signal }));
    const long = failureOf(cluster.node(1).propose({ key: 'c', value: 1 }));
    await cluster.node(1).wait().logIndex(5);
    abort.abort(new Error('no longer needed'));
    for (const [call, reason] of [
      [short, /not decided within 50 ms/],
      [aborted, /the caller stopped waiting/],
      [long, /not decided within \d{4,} ms/],
    ] as const) {
      const error = await call;
      assert.ok(error instanceof IndeterminateError, String(error));
      assert.match(error.message, reason);
      assert.equal(error.retry, 'unsafe');
      assert.ok(error.logId !== null && error.logId.index >= 3);
    }
  });

  test('reject with the abort reason if aborted before they had any effect', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2] });
    const reason = new Error('no longer needed');
    const before = cluster.node(1).metrics().lastLogIndex;
    assert.equal(
      await failureOf(cluster.node(1).propose({ key: 'a', value: 1 }, { signal: AbortSignal.abort(reason) })),
      reason,
    );
    assert.equal(
      await failureOf(cluster.node(2).propose({ key: 'a', value: 1 }, { signal: AbortSignal.abort(reason) })),
      reason,
    );
    const abort = new AbortController();
    const queued = [1, 2].map((id) =>
      failureOf(cluster.node(id).propose({ key: 'a', value: 1 }, { signal: abort.signal })),
    );
    abort.abort(reason);
    assert.deepEqual(await Promise.all(queued), [reason, reason]);
    await cluster.node(1).propose({ key: 'a', value: 2 });
    assert.equal(cluster.node(1).metrics().lastLogIndex, before + 1);
    await cluster.stop(1);
    const waiting = new AbortController();
    const call = failureOf(cluster.node(2).propose({ key: 'a', value: 1 }, { signal: waiting.signal }));
    await cluster.node(2).wait().currentLeader(null);
    waiting.abort(reason);
    assert.equal(await call, reason);
  });

  test('fail with INDETERMINATE when forwarded to a leader that hangs', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1, 2],
      config: { electionTimeoutMinMs: 2000, electionTimeoutMaxMs: 4000 },
    });
    cluster.hang(1);
    const error = await failureOf(cluster.node(2).propose({ key: 'a', value: 1 }, { timeoutMs: 100 }));
    assert.ok(error instanceof IndeterminateError);
    assert.match(error.message, /within 100 ms/);
  });

  test('fail on the forwarding node with the error of the leader', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1, 2],
      config: {
        maxUncommittedBytes: 2000,
        maxRequestBytes: 2000,
        electionTimeoutMinMs: 2000,
        electionTimeoutMaxMs: 4000,
      },
    });
    // Node 1 receives no Raft messages from node 2, so its entries stay uncommitted. Requests still arrive.
    cluster.hub.filter((envelope, message) =>
      envelope.from === 2 && message.type === 'append-response' ? 'drop' : 'deliver',
    );
    const value = 'x'.repeat(1000);
    const pending = [1, 2].map((n) => failureOf(cluster.node(1).propose({ key: `${n}`, value }, { timeoutMs: 1000 })));
    await cluster.node(1).wait().logIndexAtLeast(3);
    const error = await failureOf(cluster.node(2).propose({ key: 'a', value }, { timeoutMs: 1000 }));
    assert.ok(error instanceof BusyError, String(error));
    assert.equal(error.limit, 'maxUncommittedBytes');
    await Promise.all(pending);
  });

  test('are rejected with BUSY when those waiting for a leader exceed maxUncommittedBytes', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1, 2],
      config: { maxUncommittedBytes: 5000, maxRequestBytes: 2000 },
    });
    const follower = cluster.node(2);
    cluster.isolate(1);
    await follower.wait().currentLeader(null);
    const value = 'x'.repeat(1000);
    const calls = [1, 2, 3, 4, 5, 6].map((n) => follower.propose({ key: `${n}`, value }, { timeoutMs: 60_000 }));
    for (const refused of calls.slice(4)) {
      await assert.rejects(refused, (error) => error instanceof BusyError && error.limit === 'maxUncommittedBytes');
    }
    cluster.heal();
    assert.deepEqual(await Promise.all(calls.slice(0, 4)), [null, null, null, null]);
    assert.equal(await follower.propose({ key: '5', value }), null);
  });

  test('are rejected locally if they cannot be encoded or are too large', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2], config: { maxRequestBytes: 100 } });
    const follower = cluster.node(2);
    // A JavaScript caller can violate the type.
    const symbol = { key: 'a', value: Symbol('s') as unknown as number };
    await assert.rejects(follower.propose(symbol), SerializationError);
    await assert.rejects(follower.propose({ key: 'a', value: 'x'.repeat(100) }), PayloadTooLargeError);
    assert.equal(cluster.node(1).metrics().lastLogIndex, 2);
  });

  test('are accepted by the next leader during a leadership transfer', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    const values = Array.from({ length: 300 }, (_, value) => value);
    let isDone = false;
    const transferring = (async () => {
      for (const to of [2, 3, 1]) {
        const from = await cluster.leader();
        await from.transferLeadership(to);
        await cluster.node(to).wait().state('leader');
      }
      isDone = true;
    })();
    const outcomes: string[] = [];
    for (const value of values) {
      const error = await failureOf(cluster.node(1).propose({ key: `k${value}`, value }));
      outcomes.push(error === null ? 'applied' : (error as ConsensusError).code);
      if (isDone && value > 20) {
        break;
      }
    }
    await transferring;
    // An entry that was appended as leadership moved may have an unknown outcome, but none is rejected.
    assert.deepEqual(
      [...new Set(outcomes)].filter((outcome) => outcome !== 'INDETERMINATE'),
      ['applied'],
    );
  });
});

describe('every pending call settles exactly once', () => {
  test('on shutdown', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    cluster.isolate(1);
    const node = cluster.node(1);
    const settled: string[] = [];
    const track = (name: string, call: Promise<unknown>): Promise<unknown> =>
      call.then(
        () => settled.push(`${name} done`),
        (error: unknown) => settled.push(`${name} ${(error as ConsensusError).code}`),
      );
    const calls = [
      track('propose', node.propose({ key: 'a', value: 1 })),
      track('change', node.raft.changeMembership([1])),
    ];
    await node.wait().logIndex(4);
    calls.push(
      track('transfer', node.transferLeadership(2)),
      track('propose in transfer', node.propose({ key: 'a', value: 2 })),
      track(
        'read',
        node.read(() => 1),
      ),
      track('second change', node.removeMember(3)),
      track('wait', node.wait().logIndex(1000)),
    );
    await node.raft.shutdown();
    await Promise.all(calls);
    assert.deepEqual(settled.toSorted(), [
      'change INDETERMINATE',
      'propose INDETERMINATE',
      'propose in transfer STOPPED',
      'read STOPPED',
      'second change INDETERMINATE',
      'transfer INDETERMINATE',
      'wait STOPPED',
    ]);
    assert.ok((await failureOf(node.propose({ key: 'a', value: 1 }))) instanceof StoppedError);
  });

  test('on a fatal failure', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1],
      fatalApplyErrors: true,
      onApply: ({ key }) => {
        if (key === 'poison') {
          throw new Error('apply failed');
        }
      },
    });
    const node = cluster.node(1);
    const waiting = failureOf(node.wait().logIndex(1000));
    await node.propose({ key: 'a', value: 1 });
    const errors = await Promise.all(['poison', 'b'].map((key) => failureOf(node.propose({ key, value: 1 }))));
    for (const error of errors) {
      assert.ok(error instanceof IndeterminateError && error.cause instanceof FatalError, String(error));
    }
    assert.ok((await waiting) instanceof FatalError);
    assert.ok((await failureOf(node.propose({ key: 'c', value: 1 }))) instanceof FatalError);
    assert.ok((await failureOf(node.read(() => 1, { consistency: 'stale' }))) instanceof FatalError);
    assert.equal(node.isLeader(), false);
    assert.equal(node.leader(), null);
    await node.shutdown();
  });

  test('at its deadline', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1, 2],
      config: { electionTimeoutMinMs: 3000, electionTimeoutMaxMs: 5000 },
    });
    cluster.hang(2);
    const node = cluster.node(1);
    const errors = await Promise.all(
      [
        node.propose({ key: 'a', value: 1 }, { timeoutMs: 100 }),
        node.removeMember(2, { timeoutMs: 100 }),
        node.read(() => 1, { consistency: { atLeast: 1000 }, timeoutMs: 100 }),
        node.wait(100).logIndex(1000),
        node.addLearner(2, addressOf(2), { timeoutMs: 100 }),
      ].map(failureOf),
    );
    assert.deepEqual(
      errors.map((error) => (error as ConsensusError).code),
      ['INDETERMINATE', 'INDETERMINATE', 'TIMEOUT', 'TIMEOUT', 'UNREACHABLE'],
    );
    assert.ok(errors[2] instanceof TimeoutError);
  });
});

test('rejects requests on an overloaded node without encoding them', async (t) => {
  const cluster = await startCluster(t, { ids: [1], config: { maxUncommittedBytes: 1000, maxRequestBytes: 1000 } });
  const node = cluster.node(1);
  const request = { key: 'k'.repeat(600), value: 1 };
  const taken = node.propose(request);
  const flood = Array.from({ length: 1000 }, (_, at) => (at % 2 === 0 ? node : node.raft).clientWrite(request));
  const errors = await Promise.all(flood.map(failureOf));
  assert.ok(errors.every((error) => error instanceof BusyError));
  assert.ok(new Set(errors).size < 500, 'each was looked at by itself');
  await taken;
  assert.equal(await node.propose(request), 1);
});
