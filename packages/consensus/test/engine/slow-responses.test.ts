/** An asynchronous state machine, whose state can be ahead of the results that it has returned. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FakeCluster, type FakeNode, watch } from '../support/fake-node.ts';

/** From now on, `apply` changes the state immediately but resolves only after the returned function is called. */
function holdAnswers({ stateMachine }: FakeNode): () => void {
  const { promise, resolve } = Promise.withResolvers<void>();
  const apply = stateMachine.apply.bind(stateMachine);
  stateMachine.apply = async (entries) => {
    const results = await apply(entries);
    await promise;
    return results;
  };
  return resolve;
}

test('delays a snapshot until the apply call in progress has resolved', async () => {
  const cluster = await new FakeCluster({ ids: [1], config: { snapshotLogsSinceLast: 0 } }).form();
  const { leader, time } = cluster;
  const { runtime, stateMachine } = leader;
  const answer = holdAnswers(leader);
  const proposal = watch(leader.propose('a'));
  await time.runTurns();
  assert.deepEqual(stateMachine.state, ['a']);
  const building = watch(runtime.snapshots.builder.build());
  await time.advance(100);
  assert.deepEqual([runtime.stopped, building.status(), proposal.status()], [null, 'pending', 'pending']);
  answer();
  await time.runTurns();
  assert.deepEqual([building.status(), proposal.status()], ['fulfilled', 'fulfilled']);
  assert.equal(runtime.status.snapshot.index, runtime.appliedLogId.index);
  await cluster.close();
});
