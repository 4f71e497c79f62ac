import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { startTestCluster, type TestCluster } from 'zlayer-consensus-testing';
import {
  applyClaim,
  type Claim,
  type ClaimRequest,
  type Claims,
  release,
  runOnce,
} from '../../../examples/claimed-job/claims.ts';
import { startExample } from '../../support/example-nodes.ts';

const start = (): Promise<TestCluster<Claims, ClaimRequest, Claim | undefined>> =>
  startTestCluster({ initialState: (): Claims => new Map(), apply: applyClaim });

describe('a job that is claimed before it runs', () => {
  test('runs on exactly one of the nodes that claim it concurrently', async () => {
    const cluster = await start();
    const runs: number[] = [];
    // Each node makes two attempts, which must exclude each other too.
    const attempts = [...cluster.ids, ...cluster.ids].map((id) =>
      runOnce(cluster.node(id), 'report', async () => {
        runs.push(id);
      }),
    );
    const haveRun = await cluster.run(Promise.all(attempts));
    assert.equal(runs.length, 1);
    assert.equal(haveRun.filter(Boolean).length, 1);
    assert.equal((await cluster.agreedState()).get('report')?.isDone, true);
  });

  test('does not run again after its node crashes, until it is released', async () => {
    const cluster = await start();
    const first = await cluster.leader();
    const { promise: hasBegun, resolve: begin } = Promise.withResolvers<void>();
    void runOnce(first, 'report', () => {
      begin();
      return new Promise(() => undefined);
    });
    await cluster.run(hasBegun);
    cluster.crash(first.nodeId);
    const second = await cluster.leader();
    const refuse = () => assert.fail('it ran twice');
    assert.equal(await cluster.run(runOnce(second, 'report', refuse)), false);
    // Not on the restarted node either, which does not know how far it got.
    assert.equal(await cluster.run(runOnce(await cluster.restart(first.nodeId), 'report', refuse)), false);

    const claim = (await cluster.agreedState()).get('report');
    assert.ok(claim !== undefined);
    assert.equal(claim.nodeId, first.nodeId);
    await cluster.run(release(second, 'report', claim));
    assert.equal(await cluster.run(runOnce(second, 'report', async () => undefined)), true);
    // A finished job cannot be released.
    const done = (await cluster.agreedState()).get('report');
    assert.ok(done !== undefined);
    await cluster.run(release(second, 'report', done));
    assert.equal(await cluster.run(runOnce(second, 'report', refuse)), false);
  });

  test('runs once when the response to a claim is lost', async () => {
    const cluster = await start();
    const old = await cluster.leader();
    let runs = 0;
    const work = async () => {
      runs += 1;
    };
    cluster.partition([old.nodeId]);
    const cutOff = runOnce(old, 'report', work);
    const next = await cluster.leader();
    const others = runOnce(next, 'report', work);
    await cluster.advance(5000);
    cluster.heal();
    assert.deepEqual(await cluster.run(Promise.all([cutOff, others])), [false, true]);
    assert.equal(runs, 1);
  });

  test('expires after a month', async () => {
    const claims: Claims = new Map();
    const claim = (job: string, timeMs: number) =>
      applyClaim(claims, { type: 'claim', job, attempt: job, nodeId: 1 }, { timeMs });
    const dayMs = 24 * 60 * 60 * 1000;
    claim('first', 0);
    claim('second', 20 * dayMs);
    claim('third', 31 * dayMs);
    assert.deepEqual([...claims.keys()], ['second', 'third']);
  });

  test('is sent by one of three processes', { timeout: 60_000 }, async (t) => {
    const nodes = await startExample(t, 'examples/claimed-job/main.ts');
    const { node, value } = await Promise.race(nodes.map(async (node) => ({ node, value: await node.nextLine() })));
    assert.match(value, /^report of \d{4}-\d\d-\d\dT\d\d:\d\d: sending it \.\.\.$/);
    assert.equal(await node.nextLine(), value.replace('sending it ...', 'sent'));
  });
});
