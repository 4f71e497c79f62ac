/** A leader on a newer release sends snapshots that an older node cannot read. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type MemberParts, startCluster } from '../support/cluster.ts';
import { override } from '../support/override.ts';

const NEXT_FORMAT = 'next/1';

/** Simulates the next release, which writes the same state in a different format. */
function ofNextRelease({ stateMachine, ...parts }: MemberParts): MemberParts {
  const next = override(stateMachine, {
    snapshotFormat: { ids: [NEXT_FORMAT] },
    snapshot: async (applied) => override(await stateMachine.snapshot(applied), { codecId: NEXT_FORMAT }),
  });
  return { ...parts, stateMachine: next };
}

test('reports an unreadable snapshot from the leader, keeps its own data, and can restart', async (t) => {
  const cluster = await startCluster(t, {
    ids: [1, 2, 3],
    config: { maxInSnapshotLogToKeep: 0 },
    adapt: (parts, id) => (id === 3 ? parts : ofNextRelease(parts)),
  });
  const leader = cluster.node(1);
  await leader.propose({ key: 'k', value: 'old' });
  const { lastLogIndex } = leader.metrics();
  await cluster.node(3).wait().appliedIndexAtLeast(lastLogIndex);
  cluster.isolate(3);
  await leader.propose({ key: 'k', value: 'new' });
  await leader.raft.trigger().snapshot();
  await leader.wait().metrics(({ purged }) => purged.index > lastLogIndex, 'a log that is cut');
  cluster.heal();

  const isTold = (): boolean =>
    cluster
      .node(3)
      .health()
      .reasons.some(({ code }) => code === 'SNAPSHOT_REFUSED');
  await cluster.node(3).wait().metrics(isTold, 'the older node to say what is wrong');
  assert.equal(cluster.node(3).health().ready, false);
  assert.match(
    cluster.node(3).health().reasons[0]?.message ?? '',
    /in format 'client-sessions\/1\+next\/1', and this node reads/,
  );
  assert.equal(cluster.value(3, 'k'), 'old');

  const restarted = await cluster.restart(3);
  await restarted.wait().metrics(isTold, 'the older node to say it again');
  assert.equal(restarted.metrics().stopped, null);
});
