import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { HEARTBEAT_MS, nodesOf, onlyEffect, sentMessages } from '../../support/core-kit.ts';
import { appendsTo, SoloCore } from '../../support/solo-core.ts';

const INTERVAL_MS = 5;

/** A leader that sent entry 1 at 0 ms and committed it with node 2's acknowledgement. */
function leaderWithSpare3(deferredAppendIntervalMs: number = INTERVAL_MS): SoloCore {
  const node = new SoloCore({ voters: [1, 2, 3] }, { deferredAppendIntervalMs });
  node.becomeSettledLeader();
  return node;
}

describe('a peer that the last commit did not need', () => {
  test('receives the writes of an interval in one append, and no commit notices in between', () => {
    const node = leaderWithSpare3();
    const effects = [1, 2, 3].flatMap((atMs) => [...node.propose('a'), ...node.acknowledge(2), ...node.tickAt(atMs)]);
    assert.deepEqual([appendsTo(effects, 2).length, node.core.commitIndex], [3, 4]);
    assert.deepEqual([appendsTo(effects, 3), sentMessages(effects).filter(({ to }) => to === 3)], [[], []]);
    assert.equal(node.core.deadlineMs, INTERVAL_MS);
    assert.deepEqual(appendsTo(node.tickAt(INTERVAL_MS), 3), [{ prev: 1, toIndex: 5 }]);
    assert.equal(node.core.deadlineMs, HEARTBEAT_MS);
  });

  test('commits a write one interval late if the other peer is down, and then receives the next one immediately', () => {
    const node = leaderWithSpare3();
    node.propose('a');
    node.tickAt(INTERVAL_MS);
    node.acknowledge(3);
    assert.equal(node.core.commitIndex, 2);
    assert.deepEqual(appendsTo(node.propose('b'), 3), [{ prev: 2, toIndex: 4 }]);
  });

  const reasons: Record<string, (node: SoloCore) => unknown> = {
    'after a quiet interval': (node) => node.tickAt(INTERVAL_MS),
    'after it has forwarded a request': (node) => node.step({ type: 'peer-waits', peer: 3 }),
    'if ticks are disabled': (node) => node.step({ type: 'switch', tick: false, heartbeat: true, elect: true }),
  };
  for (const [when, prepare] of Object.entries(reasons)) {
    test(`receives a write immediately ${when}`, () => {
      const node = leaderWithSpare3();
      prepare(node);
      assert.deepEqual(appendsTo(node.propose('a'), 3), [{ prev: 1, toIndex: 3 }]);
    });
  }

  test('receives a write immediately if it is large or the interval is 0', () => {
    assert.equal(appendsTo(leaderWithSpare3().propose('a'.repeat(4096)), 3).length, 1);
    assert.equal(appendsTo(leaderWithSpare3(0).propose('a'), 3).length, 1);
  });

  test('needs no snapshot for deferred entries, however short the retained tail is', () => {
    const node = leaderWithSpare3();
    node.propose('a');
    node.acknowledge(2);
    node.applyAll();
    node.buildSnapshot();
    assert.deepEqual(appendsTo(node.tickAt(INTERVAL_MS), 3), [{ prev: 1, toIndex: 3 }]);
    // The retained entries are purged once they are sent, without waiting for the next snapshot.
    assert.equal(onlyEffect(node.acknowledge(3), 'purge').upTo.index, 2);
  });

  test('receives a membership change immediately', () => {
    const change = { type: 'add-nodes', nodes: nodesOf([4]) } as const;
    const effects = leaderWithSpare3().step({ type: 'change-membership', id: 1, change, retain: true });
    assert.deepEqual(appendsTo(effects, 3), [{ prev: 1, toIndex: 3 }]);
  });

  test('receives the deferred entries as soon as it is the target of a transfer', () => {
    const node = leaderWithSpare3();
    assert.deepEqual(appendsTo(node.propose('a'), 3), []);
    assert.deepEqual(appendsTo(node.step({ type: 'transfer', id: 1, to: 3 }), 3), [{ prev: 1, toIndex: 3 }]);
  });
});

test("defers no peer while the leader's own disk is the slowest", () => {
  const node = leaderWithSpare3();
  node.isDiskSlow = true;
  node.tickAt(INTERVAL_MS);
  node.propose('a');
  node.acknowledge(2);
  node.acknowledge(3);
  const effects = node.propose('b');
  assert.deepEqual([appendsTo(effects, 2).length, appendsTo(effects, 3).length], [1, 1]);
});
