/** `snapshotOnDemand`: peers that need entries that have been purged. */

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { test } from 'node:test';
import { encodeRegistration, putSessionHeader } from '../../../consensus/src/codec/session-bytes.ts';
import type { DurableStorage } from '../../../consensus/src/storage/data-directory.ts';
import { addressOf } from '../../../consensus/test/support/cluster.ts';
import {
  assertTotal,
  count,
  countDuring,
  countUntilPurged,
  type Member,
  OnDemandCluster,
  snapshotFiles,
} from './on-demand-cluster.ts';

function caughtUp({ node }: Member, leader: Member): Promise<unknown> {
  return node.wait().appliedIndexAtLeast(leader.node.metrics().lastApplied.index);
}

test('builds a snapshot for a new learner on the leader only, while writes continue', async (context) => {
  const cluster = new OnDemandCluster(context);
  // With two voters, neither can fall behind.
  const [leader, follower] = [await cluster.single(), await cluster.start(2)];
  await leader.node.addVoter(2, addressOf(2));
  await countUntilPurged(leader, follower);
  assert.deepEqual([leader, follower].flatMap(snapshotFiles), []);

  const learner = await cluster.start(4);
  const added = leader.node.addLearner(4, addressOf(4)).then(() => caughtUp(learner, leader));
  await assertTotal(learner, await countDuring(leader, added));
  assert.notDeepEqual(snapshotFiles(leader), []);
  assert.deepEqual(snapshotFiles(follower), []);
});

test('builds no snapshot while a follower is down, and a new one each time it returns', async (context) => {
  const cluster = new OnDemandCluster(context);
  let [leader, , follower] = await cluster.three();
  for (let round = 0; round < 2; round += 1) {
    await follower.node.shutdown();
    const before = snapshotFiles(leader);
    await countUntilPurged(leader);
    await countUntilPurged(leader);
    await countUntilPurged(leader);
    assert.deepEqual(snapshotFiles(leader), before);

    follower = await cluster.start(3);
    await assertTotal(follower, await countDuring(leader, caughtUp(follower, leader)));
  }
});

test('builds a snapshot on the next leader when the leader is lost during a transfer', async (context) => {
  const cluster = new OnDemandCluster(context);
  const [first, second, third] = await cluster.three();
  await count(first, 200);
  const total = await countUntilPurged(first, second, third);

  const interrupted = Promise.withResolvers<void>();
  const prepare = ({ snapshotStore }: DurableStorage): void => {
    const create = snapshotStore.create.bind(snapshotStore);
    const once = async (...what: Parameters<typeof create>): ReturnType<typeof create> => {
      const writer = await create(...what);
      const write = writer.write.bind(writer);
      const loseLeader = async (chunk: Uint8Array): Promise<void> => {
        await write(chunk);
        cluster.hub.isolate(addressOf(1));
        interrupted.resolve();
      };
      context.mock.method(writer, 'write', loseLeader, { times: 1 });
      return writer;
    };
    context.mock.method(snapshotStore, 'create', once, { times: 1 });
  };
  const learner = await cluster.start(4, { prepare });
  const events = learner.node.events();
  first.node.addLearner(4, addressOf(4)).catch(() => undefined);
  await interrupted.promise;

  for await (const event of events) {
    if (event.type === 'snapshot-installed') {
      assert.notEqual(event.from, 1);
      break;
    }
  }
  assert.equal(await second.node.session().propose(1), total + 1);
  await assertTotal(learner, total + 1);
});

test('applies a retried request once, after a restart and on a node that received the state', async (context) => {
  const send = ({ node }: Member, sessionId: number): Promise<unknown> => {
    const payload = node.raft.runtime.context.codec.encodeForSession(1);
    putSessionHeader(payload, sessionId, 1, 0);
    return node.raft.write(payload, {}, (_logId, response) => response);
  };
  const cluster = new OnDemandCluster(context);
  const before = await cluster.single();
  await before.node.wait().state('leader');
  const sessionId = await before.node.raft.write(encodeRegistration(600_000), {}, ({ index }) => index);
  assert.equal(await send(before, sessionId), 1);
  const total = await countUntilPurged(before);
  await before.node.shutdown();

  const first = await cluster.single();
  await first.node.wait().state('leader');
  const second = await cluster.start(2);
  await first.node.addVoter(2, addressOf(2));
  assert.equal(await send(first, sessionId), 1);
  await assertTotal(first, total);
  await assertTotal(second, total);
});

test('reports a lack of space for a snapshot, keeps serving, and sends one once there is space', async (context) => {
  const cluster = new OnDemandCluster(context);
  let freeBytes = 1000;
  const leader = await cluster.single({
    prepare: ({ snapshotStore }) => void Object.assign(snapshotStore, { freeBytes: async () => freeBytes }),
  });
  const total = await countUntilPurged(leader);
  const learner = await cluster.start(2);
  const events = leader.node.events();
  const added = leader.node.addLearner(2, addressOf(2));
  const isFailing = (): boolean => leader.node.health().reasons.some(({ code }) => code === 'SNAPSHOTS_FAIL');
  for await (const event of events) {
    if (event.type === 'snapshot-failed') {
      assert.match(event.error.message, /needs about \d+ bytes.*free up disk space/);
    }
    if (isFailing()) {
      break;
    }
  }
  assert.deepEqual([await leader.node.propose(1), snapshotFiles(leader)], [total + 1, []]);
  freeBytes = 2 ** 40;
  await added;
  assert.equal(isFailing(), false);
  await assertTotal(learner, total + 1);
});

test('sends a peer a new snapshot after the old files were deleted', async (context) => {
  const cluster = new OnDemandCluster(context);
  const leader = await cluster.single();
  await count(leader, 1);
  await leader.node.raft.trigger().snapshot();
  const total = await countUntilPurged(leader);
  rmSync(cluster.at(`node-1/snapshots/${snapshotFiles(leader)[0]}`));
  const learner = await cluster.start(2);
  const events = leader.node.events();
  const added = leader.node.addLearner(2, addressOf(2));
  added.catch(() => undefined);
  for await (const event of events) {
    assert.notEqual(event.type, 'snapshot-failed');
    if (event.type === 'snapshot-built') {
      break;
    }
  }
  await added;
  await assertTotal(learner, total);
});

test('allows the option to be switched on and off one node at a time', async (context) => {
  const cluster = new OnDemandCluster(context);
  for (const snapshotOnDemand of [false, true]) {
    const member = await cluster.single({ snapshotOnDemand });
    await countUntilPurged(member);
    await member.node.shutdown();
  }
  // The node's newest snapshot ends before its log begins.
  const leader = await cluster.single({ snapshotOnDemand: false, config: { snapshotLogsSinceLast: 0 } });
  const total = await leader.node.propose(1);
  const learner = await cluster.start(2);
  await leader.node.addLearner(2, addressOf(2));
  await assertTotal(learner, total);
});

test('does not compare states for a snapshot requested at a comparison index', async (context) => {
  const cluster = new OnDemandCluster(context);
  const member = await cluster.single();
  const onBuilt = context.mock.method(member.node.raft.runtime.snapshots.stateCheck, 'onBuilt');
  while (member.node.metrics().lastApplied.index < 20) {
    await count(member, 1);
  }
  assert.equal((await member.node.raft.trigger().snapshot())?.meta.lastLogId.index, 20);
  assert.equal(onBuilt.mock.callCount(), 0);
});
