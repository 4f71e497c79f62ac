/** One wrong wall clock neither repeats a write nor stops a timer, and writes that wait for the clocks say why. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { startTestCluster } from '../../../testing/src/cluster/test-cluster.ts';
import { appBuilder } from '../../src/app/builder.ts';

const DAY_MS = 86_400_000;
const YEAR_MS = 365 * DAY_MS;
const OUTAGE_MS = 2 * DAY_MS;

const { command, define } = appBuilder(() => ({ payments: 0, runs: 0 }));
const job = command({ nextTime: (_input: null, afterMs) => afterMs + 1000, run: (state) => void state.runs++ });
const app = define({
  commands: {
    pay: command({ run: (state, _input: null) => ++state.payments }),
    addJob: command({ run: (_state, _input: null, { schedule }) => schedule('job', job, null, { recurring: true }) }),
  },
  internalCommands: { job },
  keyRetentionMs: 20_000,
});

async function start(nodes = 3) {
  const cluster = await startTestCluster({ app, nodes });
  const setError = (id: number, errorMs: number): void => cluster.setClockOffset(id, OUTAGE_MS + errorMs);
  return {
    cluster,
    setError,
    pay: (id: number) => cluster.node(id).commands.pay(null, { idempotencyKey: 'order', timeoutMs: 8030 }),
    /** Stops all nodes for two days, and starts one for each clock error. */
    async outage(...errorsMs: number[]): Promise<void> {
      await cluster.agreedState();
      for (const id of cluster.ids) {
        cluster.crash(id);
        setError(id, errorsMs[id - 1] ?? 0);
      }
      await Promise.all(errorsMs.map((_, position) => cluster.restart(position + 1)));
    },
    async runsIn10s(): Promise<number> {
      const before = cluster.state(1).runs;
      await cluster.advance(10_000);
      return cluster.state(1).runs - before;
    },
  };
}

test('a slow clock does not expire a key after a quiet period and a failover', async () => {
  const { cluster, pay } = await start();
  const { nodeId } = await cluster.leader();
  const slow = (nodeId % 3) + 1;
  cluster.setClockOffset(slow, -YEAR_MS);
  await cluster.advance(25_000);
  cluster.crash(nodeId);
  await cluster.run(pay(slow));
  await cluster.restart(nodeId);
  await cluster.agreedState();
  await cluster.advance(1000);
  assert.equal((await cluster.run(pay(slow))).value, 1);
});

test('timers run a tenth slower while the log is ahead of a corrected clock', async () => {
  const { cluster, runsIn10s } = await start(1);
  await cluster.run(cluster.node(1).commands.addJob(null));
  cluster.setClockOffset(1, -DAY_MS);
  await cluster.advance(500);
  await cluster.run(cluster.node(1).acceptClockJump());
  assert.equal(await runsIn10s(), 9);
});

describe('after an outage', () => {
  for (const [nodes, ...errorsMs] of [
    [1, -YEAR_MS],
    [2, 0, 0],
    [3, 0, 0],
    [3, 0, 0, -YEAR_MS],
    [5, 0, 0, YEAR_MS],
    [5, 0, 0, 0, -YEAR_MS],
  ]) {
    test(`a write succeeds with the clock errors ${errorsMs.join(', ')} among ${nodes} voters`, async () => {
      const { cluster, outage, pay } = await start(nodes);
      await outage(...errorsMs);
      assert.equal((await cluster.run(pay(1))).value, 1);
    });
  }

  test('split clocks are named in the health and in the error of each write, and reads work', async () => {
    const { cluster, outage, pay } = await start();
    await outage(0, -YEAR_MS);
    const message = /node 2 is about 365 days behind that of node 1.* correct the wrong clock, or start .* node 3/;
    await cluster.run(Promise.all([1, 2].map((id) => assert.rejects(pay(id), { code: 'QUORUM_NOT_ENOUGH', message }))));
    const leader = await cluster.leader();
    const { ready, reasons } = leader.health();
    assert.deepEqual([ready, reasons.map(({ code }) => code)], [true, ['CLOCK_SKEW']]);
    assert.match(reasons[0]?.message ?? '', message);
    assert.match(reasons[0]?.message ?? '', /Only if the earlier clock is right.*accept-clock-jump.*applied twice/);
    assert.equal(await cluster.run(leader.read(({ payments }) => payments)), 0);
  });

  test('two voters with split clocks are not told to start a third, and their tasks wait', async () => {
    const { cluster, outage, setError } = await start(2);
    await outage(0, 600_000);
    const leader = await cluster.leader();
    let hasStarted = false;
    leader.whileLeader(() => {
      hasStarted = true;
    });
    await cluster.advance(5000);
    assert.match(leader.health().reasons[0]?.message ?? '', /10 minutes .* correct the wrong clock\. /);
    assert.equal(hasStarted, false);
    setError(2, 0);
    await cluster.until(() => hasStarted);
  });

  for (const [remedy, errorMs] of [
    ['correction', -YEAR_MS],
    ['correction', YEAR_MS],
    ['third voter', -YEAR_MS],
    ['third voter', YEAR_MS],
    ['acceptance', YEAR_MS],
  ] as const) {
    for (const wrong of [1, 2]) {
      test(`the ${remedy} ends the wait if clock ${wrong} is off by ${errorMs} ms, and keys and timers hold`, async () => {
        const { cluster, outage, pay, setError, runsIn10s } = await start();
        await cluster.run(cluster.node(1).commands.addJob(null));
        await outage(...[1, 2].map((id) => (id === wrong ? errorMs : 0)));
        await cluster.leader();
        const waiting = Promise.all([pay(1), pay(2)]);
        await cluster.advance(2000);
        assert.equal(cluster.state(1).payments, 0);
        const remedies = {
          correction: async () => setError(wrong, 0),
          'third voter': () => cluster.restart(3),
          acceptance: () => cluster.run(cluster.node(wrong).acceptClockJump()),
        };
        await remedies[remedy]();
        await cluster.run(waiting);
        await remedies.correction();
        await (remedy === 'third voter' ? null : cluster.restart(3));
        assert.ok((await runsIn10s()) >= 9);
        assert.equal((await cluster.run(pay(3))).value, 1);
        assert.deepEqual(
          cluster.ids.flatMap((id) => cluster.node(id).health().reasons),
          [],
        );
      });
    }
  }
});

for (const errorMs of [YEAR_MS, -YEAR_MS]) {
  test(`a session outlives a ${errorMs > 0 ? 'fast' : 'slow'} clock on the leader, and its correction`, async () => {
    const cluster = await startTestCluster({
      initialState: () => ({}),
      apply: (_state, _request: null, { logId }) => logId.index,
    });
    const leader = await cluster.leader();
    const session = leader.session({ ttlMs: 10_000 });
    const first = await cluster.run(session.propose(null));
    for (const [position, offsetMs] of [errorMs, 0].entries()) {
      cluster.setClockOffset(leader.nodeId, offsetMs);
      await cluster.advance(1000);
      // A new registration would take further indexes.
      assert.equal(await cluster.run(session.propose(null)), first + position + 1);
    }
  });
}

test('a follower names split clocks even if its next retry is due just before the deadline', async () => {
  const { cluster, outage } = await start();
  await outage(0, -YEAR_MS);
  const follower = cluster.node(3 - (await cluster.leader()).nodeId);
  const failures: Promise<void>[] = [];
  for (let timeoutMs = 2000; timeoutMs < 2500; timeoutMs++) {
    failures.push(assert.rejects(follower.commands.pay(null, { timeoutMs }), { code: 'QUORUM_NOT_ENOUGH' }));
  }
  await cluster.run(Promise.all(failures));
});
