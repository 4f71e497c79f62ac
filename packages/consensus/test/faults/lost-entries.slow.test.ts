/** Complete nodes whose disks lose acknowledged entries, or whose wall clocks jump. */
import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { framesOf } from '../adapters/storage/wal/segment-file.ts';
import { FaultCluster, type FaultMember } from './fault-cluster.ts';

const YEAR_MS = 365 * 24 * 3_600_000;

async function formed(t: TestContext): Promise<FaultCluster> {
  const cluster = new FaultCluster();
  t.after(() => cluster.close());
  await cluster.form();
  return cluster;
}

function codesOf({ node }: FaultMember): readonly string[] {
  return node.health().reasons.map(({ code }) => code);
}

/** Flips a bit in the last entry, which must be in the last batch, or zeroes the log from that entry on. */
function corruptLastEntry({ disk: { fileSystem } }: FaultMember, fault: 'flip' | 'zero'): void {
  const path = fileSystem.filePaths().findLast((each) => each.endsWith('.log')) ?? '';
  const bytes = fileSystem.fileBytes(path);
  const frame = framesOf(bytes).findLast(({ type }) => type === 'entry');
  assert.ok(frame !== undefined);
  if (fault === 'flip') {
    fileSystem.flipBit(path, 8 * (frame.end - 1));
  } else {
    fileSystem.overwrite(path, frame.batch[0], new Uint8Array(bytes.byteLength - frame.batch[0]));
  }
}

async function restart(cluster: FaultCluster, ...ids: readonly number[]): Promise<void> {
  for (const id of ids) {
    await cluster.start(id, cluster.member(id).disk);
  }
}

async function cutPower(cluster: FaultCluster, ...ids: readonly number[]): Promise<void> {
  await Promise.all(ids.map((id) => cluster.powerFails(cluster.member(id))));
}

/** Nodes 1 and 2 acknowledge a write. Then all nodes are down, and node 2 has lost the write. */
async function afterLoss(t: TestContext, fault: 'flip' | 'zero'): Promise<FaultCluster> {
  const cluster = await formed(t);
  await cutPower(cluster, 3);
  await cluster.write(1);
  await cutPower(cluster, 1, 2);
  corruptLastEntry(cluster.member(2), fault);
  return cluster;
}

async function assertRecovers(cluster: FaultCluster): Promise<void> {
  await cluster.write(1);
  await cluster.settle();
  await cluster.time.until(() => cluster.running.every(({ node }) => node.raft.runtime.health.read().ready));
  assert.deepEqual(cluster.lost(), []);
}

describe('a node that lost an acknowledged entry', () => {
  for (const fault of ['flip', 'zero'] as const) {
    test(`elects no leader without it, and recovers when the intact copy returns (${fault})`, async (t) => {
      const cluster = await afterLoss(t, fault);
      await restart(cluster, 2, 3);
      await cluster.time.advance(20_000);
      assert.ok(cluster.running.every(({ node }) => !node.isLeader()));
      assert.deepEqual(codesOf(cluster.member(2)), ['NO_LEADER', 'LOG_INCOMPLETE']);
      await restart(cluster, 1);
      await assertRecovers(cluster);
    });
  }

  test('elects the node with the intact copy while the third is down', async (t) => {
    const cluster = await afterLoss(t, 'flip');
    await restart(cluster, 1, 2);
    assert.equal((await cluster.elected([1, 2])).id, 1);
  });

  test('votes again when an operator accepts the loss', async (t) => {
    const cluster = await afterLoss(t, 'zero');
    await restart(cluster, 2, 3);
    await assert.rejects(cluster.member(3).node.acceptLogLoss(), { code: 'PROTOCOL', message: /has lost no entries/ });
    await cluster.run(cluster.member(2).node.acceptLogLoss());
    await cluster.write(1, [2, 3]);
  });

  test('is refilled by its leader after a rollback, and can then replace that leader', async (t) => {
    const cluster = await formed(t);
    const { disk } = cluster.member(2);
    const copy = disk.fileSystem.copy();
    await cutPower(cluster, 3);
    await cluster.write(20);
    await cutPower(cluster, 2);
    disk.fileSystem = copy;
    await restart(cluster, 2);
    await cluster.time.until(() => cluster.member(1).events.some(({ type }) => type === 'peer-recovering'));
    await cluster.time.until(() => !cluster.member(2).node.metrics().isRecovering);
    await cutPower(cluster, 1);
    await restart(cluster, 3);
    await cluster.write(1, [2, 3]);
    await restart(cluster, 1);
    await assertRecovers(cluster);
  });
});

test('a cluster recovers unattended from a torn last write on every node', async (t) => {
  const cluster = await formed(t);
  cluster.propose(cluster.member(1));
  await cluster.time.until(() => cluster.acknowledged.length === 1);
  await cluster.settle();
  await cutPower(cluster, 1, 2, 3);
  // The same bytes are left by a write that was never acknowledged.
  cluster.acknowledged.length = 0;
  for (const id of [1, 2, 3]) {
    corruptLastEntry(cluster.member(id), 'zero');
  }
  await restart(cluster, 1, 2, 3);
  await assertRecovers(cluster);
});

describe('a jump of all wall clocks', () => {
  async function skewAfterWrite(cluster: FaultCluster): Promise<number> {
    await cluster.time.advance(1000);
    await cluster.write(1);
    return (await cluster.elected()).node.raft.runtime.stateMachine.applied().lastTimeMs - cluster.time.wallMs();
  }

  test('is held back through a rolling restart, reported, and followed once it is accepted', async (t) => {
    const cluster = await formed(t);
    cluster.time.jumpWallClock(YEAR_MS);
    for (const id of [1, 2, 3]) {
      await cutPower(cluster, id);
      await restart(cluster, id);
      assert.ok(Math.abs((await skewAfterWrite(cluster)) + YEAR_MS) < 1000);
      await cluster.settle();
    }
    await cluster.time.advance(1000);
    for (const member of cluster.running) {
      assert.deepEqual([member.node.health().ready, codesOf(member)], [true, ['CLOCK_SKEW']]);
      assert.ok(Math.abs(member.node.metrics().clockSkewMs + YEAR_MS) < 1000);
    }
    const [follower] = cluster.followersOf(await cluster.elected());
    assert.ok(follower !== undefined);
    await cluster.run(follower.node.acceptClockJump());
    assert.ok(Math.abs(await skewAfterWrite(cluster)) < 1000);
    assert.deepEqual(cluster.running.flatMap(codesOf), []);
    await assert.rejects(cluster.run(follower.node.acceptClockJump()), { code: 'PROTOCOL' });
  });

  test('is accepted if the cluster was stopped, and reported if the clocks then return', async (t) => {
    const cluster = await formed(t);
    await cutPower(cluster, 1, 2, 3);
    cluster.time.jumpWallClock(YEAR_MS);
    await restart(cluster, 1, 2, 3);
    assert.ok(Math.abs(await skewAfterWrite(cluster)) < 1000);
    cluster.time.jumpWallClock(-YEAR_MS);
    await cluster.time.advance(1000);
    await cluster.run((await cluster.elected()).node.acceptClockJump());
    assert.ok((await skewAfterWrite(cluster)) > YEAR_MS - 1000);
    assert.deepEqual(codesOf(await cluster.elected()), ['CLOCK_SKEW']);
  });
});
