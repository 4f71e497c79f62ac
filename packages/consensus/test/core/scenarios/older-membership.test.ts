/** After a restart, a node's membership can be older than the one it had: it lost entries, or its commit index. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { withLossMark } from '../../../src/core/hard-state.ts';
import { type LogIndex, NO_LOG_ID, type NodeId } from '../../../src/core/ids.ts';
import { CoreCluster } from '../../support/core-cluster.ts';
import { ELECTION_MAX_MS } from '../../support/core-kit.ts';

const JOINT_INDEX = 2;
const FINAL_INDEX = 3;

/** Node 1 replaces voters 1, 2, 3 with `ids`, and commits a write. Only `ids` receive the entries after the joint one. */
function changeAndWrite(ids: readonly NodeId[]): CoreCluster {
  const cluster = new CoreCluster({ voters: [1, 2, 3], learners: [4, 5] });
  const leader = cluster.elect(1);
  leader.change(1, { type: 'replace-all-voters', ids });
  cluster.deliverOnce();
  cluster.deliverOnce();
  cluster.partition(ids);
  leader.propose('acknowledged');
  cluster.deliver();
  assert.deepEqual(leader.appliedTexts, ['acknowledged']);
  return cluster;
}

function restartNode1Without(cluster: CoreCluster, fromIndex: LogIndex): void {
  const { disk } = cluster.node(1);
  disk.hardState = withLossMark(disk.hardState, { isConfirmed: true });
  disk.log.entries = disk.log.entries.filter(({ logId }) => logId.index < fromIndex);
  cluster.restart(1);
}

describe('a voter that has lost a membership entry', () => {
  for (const ids of [
    [1, 4],
    [1, 4, 5],
  ]) {
    for (const fromIndex of [JOINT_INDEX, FINAL_INDEX]) {
      test(`elects no leader with all old voters, after a change to ${ids} and a loss from entry ${fromIndex}`, () => {
        const cluster = changeAndWrite(ids);
        restartNode1Without(cluster, fromIndex);
        cluster.partition([1, 2, 3]);
        cluster.advance(10 * ELECTION_MAX_MS);
        assert.equal(cluster.leader?.id, undefined);
        cluster.heal();
        cluster.advanceUntil(() => cluster.node(1).appliedTexts.includes('acknowledged'));
      });
    }
  }

  test('waits for an operator if it is the only new voter of a joint configuration', () => {
    const cluster = changeAndWrite([1]);
    restartNode1Without(cluster, FINAL_INDEX);
    cluster.heal();
    cluster.advance(10 * ELECTION_MAX_MS);
    assert.equal(cluster.leader?.id, undefined);
    cluster.node(1).step({ type: 'accept-log-loss' });
    cluster.advanceUntil(() => cluster.leader?.id === 1);
  });

  test('recovers without an operator if it was the only old voter', () => {
    const cluster = new CoreCluster({ voters: [1], learners: [2, 3] });
    cluster.elect(1).change(1, { type: 'replace-all-voters', ids: [1, 2, 3] });
    cluster.deliverOnce();
    restartNode1Without(cluster, JOINT_INDEX);
    cluster.advanceUntil(() => cluster.node(1).commitIndex > FINAL_INDEX);
  });
});

test('a node campaigns if it is a voter only between its committed and its effective membership', () => {
  const cluster = new CoreCluster({ voters: [1], learners: [2] });
  cluster.elect(1).change(1, { type: 'replace-all-voters', ids: [2] }, true);
  cluster.advanceUntil(() => cluster.leader?.id === 2);
  cluster.node(2).change(2, { type: 'replace-all-voters', ids: [1] }, true);
  cluster.deliverOnce();
  cluster.deliverOnce();
  cluster.drop(() => true);
  // Node 1 needs the vote of node 2, whose log is longer. So only node 2 can win.
  assert.equal(cluster.node(2).lastLogId.index, cluster.node(1).lastLogId.index + 1);
  cluster.node(2).disk.committed = NO_LOG_ID;
  cluster.restart(2);
  cluster.advanceUntil(() => cluster.leader?.id === 1);
});
