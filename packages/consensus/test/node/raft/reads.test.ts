/** Linearizable reads through `Raft`, on whole nodes. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { LeaseExpiredError, NotLeaderError, QuorumNotEnoughError, TimeoutError } from '../../../src/base/errors.ts';
import type { Commands } from '../../../src/base/ports/state-machine.ts';
import { type KvRequest, type KvResponse, startCluster } from '../../support/cluster.ts';
import { Gate } from '../../support/gate.ts';
import { override } from '../../support/override.ts';

describe('linearizable reads', () => {
  test('are served only by a leader that a quorum confirms', async (t) => {
    // Heartbeats are disabled here, so on a busy machine the leader would conclude that it has lost its quorum.
    const cluster = await startCluster(t, { ids: [1, 2, 3], config: { checkQuorum: false } });
    for (const id of cluster.ids) {
      cluster.node(id).raft.runtimeConfig().elect(false);
      cluster.node(id).raft.runtimeConfig().heartbeat(false);
    }
    const { raft } = cluster.node(1);
    const readLogId = await raft.ensureLinearizable();
    assert.deepEqual(readLogId, raft.metrics().committed);
    for (const id of [2, 3]) {
      const error = await cluster
        .node(id)
        .raft.ensureLinearizable()
        .catch((e: unknown) => e);
      assert.ok(error instanceof NotLeaderError);
      assert.equal(error.leaderId, 1);
    }
    cluster.isolate(2);
    await raft.ensureLinearizable();
    cluster.isolate(3);
    const error = await raft.ensureLinearizable().catch((e: unknown) => e);
    assert.ok(error instanceof QuorumNotEnoughError);
    assert.deepEqual([error.voters, error.confirmed], [[1, 2, 3], [1]]);
  });

  test('wait until previously acknowledged writes are applied locally', async (t) => {
    const gate = new Gate();
    let isSlow = false;
    const order: string[] = [];
    const cluster = await startCluster(t, {
      ids: [1, 2, 3],
      adapt: (parts, id) => {
        const { stateMachine } = parts;
        const apply = async (commands: Commands<KvRequest, KvResponse>) => {
          if (id === 1 && isSlow) {
            await gate.opened;
          }
          return await stateMachine.apply(commands);
        };
        return { ...parts, stateMachine: override(stateMachine, { apply }) };
      },
    });
    const { raft } = cluster.node(1);
    isSlow = true;
    const writing = raft.clientWrite({ key: 'a', value: 1 });
    const { lastLogIndex } = await raft.wait().metrics((m) => m.committed.index >= 3, 'the write to be committed');
    const reading = raft.ensureLinearizable().then((readLogId) => {
      order.push('read');
      return { readLogId, value: cluster.value(1, 'a') };
    });
    // This read's round ends after the first read's, so the first now waits only for the state machine.
    const { readLogId: position, applied } = await raft.getReadLogId();
    assert.deepEqual([position.index, applied.index], [lastLogIndex, lastLogIndex - 1]);
    order.push('gate opens');
    gate.open();
    const { readLogId, value } = await reading;
    assert.deepEqual(order, ['gate opens', 'read']);
    assert.deepEqual([readLogId.index, value], [lastLogIndex, 1]);
    await writing;
  });

  test('fail after a heartbeat interval, not an RPC timeout, when peers do not respond', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1, 2, 3],
      config: { heartbeatIntervalMs: 100, electionTimeoutMinMs: 2000, electionTimeoutMaxMs: 4000, rpcTimeoutMs: 5000 },
    });
    const { raft } = cluster.node(1);
    cluster.hang(2);
    cluster.hang(3);
    const startedMs = cluster.ports.clock.nowMs();
    await assert.rejects(raft.ensureLinearizable(), QuorumNotEnoughError);
    const tookMs = cluster.ports.clock.nowMs() - startedMs;
    assert.ok(tookMs >= 50 && tookMs < 1000, `took ${tookMs} ms`);
  });

  test('fail at their deadline or on abort', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1, 2],
      config: { heartbeatIntervalMs: 1000, electionTimeoutMinMs: 4000, electionTimeoutMaxMs: 5000 },
    });
    const { raft } = cluster.node(1);
    cluster.hang(2);
    await assert.rejects(raft.ensureLinearizable({ timeoutMs: 20 }), TimeoutError);
    const abort = new AbortController();
    const reading = raft.ensureLinearizable({ signal: abort.signal });
    abort.abort(new Error('no longer needed'));
    await assert.rejects(reading, /no longer needed/);
    await assert.rejects(raft.ensureLinearizable({ signal: abort.signal }), /no longer needed/);
  });

  test('use a lease only if enabled, and then need no round', async (t) => {
    const plain = await startCluster(t, { ids: [1] });
    await assert.rejects(plain.node(1).raft.ensureLinearizable({ policy: 'lease' }), LeaseExpiredError);
    const cluster = await startCluster(t, { ids: [1, 2, 3], config: { leaseReads: true } });
    const { raft } = cluster.node(1);
    await raft.ensureLinearizable();
    cluster.isolate(2);
    cluster.isolate(3);
    await raft.ensureLinearizable({ policy: 'lease' });
    await raft.wait().metrics((m) => m.state !== 'leader', 'the leader to give up');
    await assert.rejects(raft.ensureLinearizable({ policy: 'lease' }), NotLeaderError);
  });
});
