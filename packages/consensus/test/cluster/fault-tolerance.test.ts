import assert from 'node:assert/strict';
import { test } from 'node:test';
import { canStop, faultTolerance } from '../../src/cluster/cluster-view.ts';
import type { NodeId } from '../../src/core/ids.ts';
import type { RaftMetrics, ReplicationStatus } from '../../src/telemetry/metrics.ts';
import { basicNode } from '../support/fake-node.ts';

const LIMITS = { electionTimeoutMinMs: 1000, maxInSnapshotLogToKeep: 100 };

interface Peer {
  readonly lag?: number;
  readonly contactAgeMs?: number;
  readonly isRecovering?: boolean;
}

/** Node 1 leads, with 5000 entries. */
function leader(configs: readonly (readonly NodeId[])[], peers: Readonly<Record<number, Peer>> = {}) {
  const ids = [...new Set(configs.flat())];
  const replication = new Map<NodeId, ReplicationStatus>(
    ids
      .filter((id) => id !== 1)
      .map((id) => {
        const { lag = 0, contactAgeMs = 10, isRecovering = false } = peers[id] ?? {};
        return [id, { matchIndex: 5000 - lag, state: 'replicate', contactAgeMs, isReachable: true, isRecovering }];
      }),
  );
  const nodes = new Map(ids.map((id) => [id, basicNode(id)]));
  const membership: RaftMetrics['membership'] = {
    logId: { term: 1, index: 1 },
    membership: { configs, nodes, retainRemoved: false },
  };
  return { id: 1, membership, replication, lastLogIndex: 5000, draining: [] };
}

test('spare are the voters that answer beyond a majority, in each set that decides', () => {
  const silent = { contactAgeMs: 1000 };
  assert.equal(faultTolerance(leader([[1, 2, 3]]), LIMITS), 1);
  assert.equal(faultTolerance(leader([[1, 2, 3]], { 2: silent }), LIMITS), 0);
  assert.equal(faultTolerance(leader([[1, 2, 3]], { 2: silent, 3: silent }), LIMITS), -1);
  assert.equal(faultTolerance(leader([[1, 2, 3, 4, 5]]), LIMITS), 2);
  assert.equal(faultTolerance(leader([[1, 2, 3], [1]]), LIMITS), 0);
  assert.equal(faultTolerance({ ...leader([[1, 2, 3]]), replication: null }, LIMITS), null);
});

test('a voter that has lost entries answers, but neither is spare nor lets another one stop', () => {
  const picture = leader([[1, 2, 3]], { 2: { isRecovering: true } });
  assert.deepEqual(
    [faultTolerance(picture, LIMITS), canStop(picture, LIMITS, 3), canStop(picture, LIMITS, 2)],
    [0, false, true],
  );
});

test('a node may be stopped when the others are a majority that has caught up', () => {
  const three = [[1, 2, 3]];
  assert.equal(canStop(leader(three), LIMITS, 2), true);
  assert.equal(canStop(leader(three), LIMITS, 1), true, 'the leader, too: it hands over');
  assert.equal(canStop(leader(three, { 3: { lag: 101 } }), LIMITS, 2), false);
  assert.equal(canStop(leader(three, { 3: { lag: 101 } }), LIMITS, 3), true, 'nobody waits for the one behind');
  assert.equal(canStop(leader(three, { 3: { contactAgeMs: 1000 } }), LIMITS, 2), false);
  assert.equal(canStop(leader([[1, 2]]), LIMITS, 2), false);
  assert.equal(canStop(leader(three), LIMITS, 9), true, 'a learner');
  assert.equal(canStop({ ...leader(three), replication: null }, LIMITS, 2), null);
});
