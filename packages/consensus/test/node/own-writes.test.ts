/** Read-your-writes: a write made through a node is visible to later reads on that node. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { IndeterminateError } from '../../src/base/errors.ts';
import type { StateMachine } from '../../src/base/ports/state-machine.ts';
import { type KvRequest, type KvResponse, startCluster } from '../support/cluster.ts';
import { Gate } from '../support/fake-gate.ts';
import { override } from '../support/override.ts';

type KvStateMachine = StateMachine<KvRequest, KvResponse>;

function gated(machine: KvStateMachine, gate: Gate<'apply'>): KvStateMachine {
  return override(machine, {
    apply: async (entries) => {
      await gate.enter('apply');
      return await machine.apply(entries);
    },
  });
}

describe('own writes', () => {
  test('are visible to stale reads on the follower or learner that accepted them', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2], learners: [3] });
    for (let value = 0; value < 50; value += 1) {
      for (const id of [2, 3]) {
        await cluster.node(id).propose({ key: `from ${id}`, value });
        const read = cluster.node(id).read(() => cluster.value(id, `from ${id}`), { consistency: 'stale' });
        assert.equal(await read, value);
      }
    }
  });

  test('return a log ID at which they are visible on every node', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    for (const [value, id] of [1, 2, 3].entries()) {
      const { logId, data } = await cluster.node(id).clientWrite({ key: 'a', value });
      assert.equal(data, value === 0 ? null : value - 1);
      for (const other of [1, 2, 3]) {
        const read = cluster.node(other).read(() => cluster.value(other, 'a'), { consistency: { atLeast: logId } });
        assert.equal(await read, value);
      }
    }
  });

  test('are reported as applied on the leader when this node cannot apply them in time', async (t) => {
    const gate = new Gate<'apply'>();
    const cluster = await startCluster(t, {
      ids: [1, 2, 3],
      adapt: (parts, id) => (id === 2 ? { ...parts, stateMachine: gated(parts.stateMachine, gate) } : parts),
    });
    gate.hold('apply');
    const call = cluster.node(2).propose({ key: 'a', value: 1 }, { timeoutMs: 300 });
    await assert.rejects(call, (error) => error instanceof IndeterminateError && error.logId !== null);
    assert.equal(cluster.value(1, 'a'), 1);
    assert.equal(await cluster.node(2).propose({ key: 'a', value: 2 }, { waitForLocalApply: false }), 1);
    assert.equal(cluster.value(2, 'a'), undefined);
    gate.release();
  });

  test('are not reported as failed when this node stops before applying them', async (t) => {
    const gate = new Gate<'apply'>();
    const cluster = await startCluster(t, {
      ids: [1, 2, 3],
      adapt: (parts, id) => (id === 2 ? { ...parts, stateMachine: gated(parts.stateMachine, gate) } : parts),
    });
    gate.hold('apply');
    const call = cluster.node(2).propose({ key: 'a', value: 1 });
    const rejected = assert.rejects(call, IndeterminateError);
    await cluster
      .node(2)
      .wait()
      .metrics(() => gate.heldCount > 0, 'the apply to be held');
    await cluster.node(1).read(() => cluster.value(1, 'a'));
    const stopping = cluster.stop(2);
    await rejected;
    gate.release();
    await stopping;
  });
});
