/** What the nodes log when nothing is wrong, and that they still report a peer that stays away. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { addressOf, Cluster } from '../../support/cluster.ts';
import { portsOn, RecordingLogger } from '../../support/fake-ports.ts';
import { FakeTime } from '../../support/fake-time.ts';

const IDS = [1, 2, 3];

function makeKit(t: TestContext) {
  const [time, logger] = [new FakeTime(), new RecordingLogger()];
  const cluster = new Cluster({ ids: IDS, logger }, portsOn(time));
  const run = async (work: Promise<unknown>): Promise<void> => {
    let isDone = false;
    const settled = work.finally(() => {
      isDone = true;
    });
    await time.until(() => isDone);
    await settled;
  };
  t.after(() => run(cluster.close()));
  /** Starts the nodes 500 ms apart, which is long enough for two of them to elect a leader without the third. */
  const start = async (ids: readonly number[]): Promise<void> => {
    for (const id of ids) {
      await run(cluster.startNode(id));
      const formed = cluster.node(id).bootstrapIfNeeded({ peers: IDS.map(addressOf) });
      formed.catch((error: { code: string }) => assert.equal(error.code, 'STOPPED'));
      await time.advance(500);
    }
    // The rate limit delays lines by ten seconds.
    await time.advance(11_000);
  };
  const takeLines = (): string[] => logger.lines.splice(0).map(({ level, message }) => `${level} ${message}`);
  return { cluster, time, run, start, takeLines };
}

const CALM = /^info (waiting to form the cluster|node \d leads|node \d is a follower of|the members are)/;

test('a first start and a restart log no warning, no connection error and no learner', async (t) => {
  const { cluster, run, start, takeLines } = makeKit(t);
  for (const round of ['first start', 'restart']) {
    await start(IDS);
    const lines = takeLines();
    const alarming = lines.filter((line) => !CALM.test(line) || line.includes('cannot reach'));
    assert.deepEqual(alarming, [], round);
    assert.equal(lines.filter((line) => line.includes('is a follower')).length, 2, round);
    const events = IDS.flatMap((id) => cluster.node(id).raft.runtime.registry.history);
    assert.deepEqual(
      events.filter(({ level, message }) => !CALM.test(`${level} ${message}`)),
      [],
    );
    await run(cluster.close());
    takeLines();
  }
});

test('a peer that does not start is reported with its error', async (t) => {
  const { cluster, run, start, takeLines } = makeKit(t);
  await start([1, 2]);
  assert.match(takeLines().join('\n'), /waiting to form the cluster: .*cannot reach n3:1/);
  await start([3]);
  await run(cluster.close());
  takeLines();
  await start([1, 2]);
  assert.match(takeLines().join('\n'), /warn node 3 can't be reached/);
});

test('a learner logs its role', async (t) => {
  const { cluster, time, run, start, takeLines } = makeKit(t);
  await start(IDS);
  await run(cluster.startNode(4));
  await run(cluster.node(1).addLearner(4, addressOf(4)));
  await run(cluster.restart(4));
  await time.advance(1000);
  assert.match(takeLines().join('\n'), /info node 4 is a learner of node \d/);
});
