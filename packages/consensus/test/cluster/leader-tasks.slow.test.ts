/** The task of `whileLeader` ends before a partition elects the next leader, and not while its leader is healthy. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeConfig } from '../../src/base/config.ts';
import { FakeCluster } from '../support/fake-node.ts';

const SEED_COUNT = 20;

/** The election timeouts are nearly equal, so that an election begins as early as it can. */
const TIMEOUTS = { electionTimeoutMinMs: 300, electionTimeoutMaxMs: 330 };

interface Run {
  readonly signal: AbortSignal;
  readonly hasOverlapped: boolean;
}

async function start(seed: number, config: Partial<NodeConfig>, ids = [1, 2, 3]) {
  const cluster = await new FakeCluster({ seed, ids, config }).form();
  const runs: Run[] = [];
  for (const { node } of cluster.members) {
    node.whileLeader((signal) => {
      runs.push({ signal, hasOverlapped: runs.some((run) => !run.signal.aborted) });
      return new Promise((resolve) => signal.addEventListener('abort', resolve));
    });
  }
  await cluster.time.until(() => runs.length === 1);
  return { cluster, runs };
}

/** The delay is that of each message before the partition. The remaining voters then have none. */
const TIMINGS = [
  { heartbeatIntervalMs: 50, delayMs: 0 },
  { heartbeatIntervalMs: 50, delayMs: 40 },
  { heartbeatIntervalMs: 50, delayMs: 120 },
  { heartbeatIntervalMs: 150, delayMs: 70 },
  { heartbeatIntervalMs: 250, delayMs: 0 },
  { heartbeatIntervalMs: 250, delayMs: 20 },
];

for (const { heartbeatIntervalMs, delayMs } of TIMINGS) {
  const timing = `heartbeats every ${heartbeatIntervalMs} ms that take ${delayMs} ms`;
  test(`with ${timing}, a task runs until a partition, and ends before the next one starts`, async () => {
    for (let seed = 1; seed <= SEED_COUNT; seed += 1) {
      const ids = seed % 2 === 0 ? [1, 2, 3] : [1, 2, 3, 4, 5];
      const { cluster, runs } = await start(seed, { ...TIMEOUTS, heartbeatIntervalMs }, ids);
      const { hub, time } = cluster;
      // A sudden delay would be a gap between two heartbeats.
      for (const share of [0.25, 0.5, 0.75, 1]) {
        hub.delay({ minMs: share * delayMs, maxMs: share * delayMs });
        await time.advance(heartbeatIntervalMs);
      }
      await time.advance(1000 + 13 * seed);
      assert.deepEqual([runs.length, runs[0]?.signal.aborted], [1, false], `seed ${seed}`);
      hub.isolate('n1:1');
      hub.delay(null);
      await time.until(() => runs.some((run, at) => at > 0 && !run.signal.aborted));
      assert.ok(!runs.some(({ hasOverlapped }) => hasOverlapped), `seed ${seed}`);
      await cluster.close();
    }
  });
}

test('a task keeps running if round trips take longer than the election timeout', async () => {
  const { cluster, runs } = await start(1, { heartbeatIntervalMs: 50 });
  for (let delayMs = 20; delayMs <= 200; delayMs += 20) {
    cluster.hub.delay({ minMs: delayMs, maxMs: delayMs + 20 });
    await cluster.time.advance(1000);
  }
  assert.deepEqual([runs.length, runs[0]?.signal.aborted], [1, false]);
  await cluster.close();
});

test('a task outlasts the loss of heartbeats while no election is possible, and restarts after a longer loss', async () => {
  const { cluster, runs } = await start(1, { heartbeatIntervalMs: 50, enableElect: false });
  const { hub, time } = cluster;
  const cutFor = async (ms: number): Promise<void> => {
    hub.filter(() => 'drop');
    await time.advance(ms);
    hub.filter(null);
    await time.advance(517);
  };
  for (let count = 0; count < 10; count += 1) {
    await cutFor(195);
  }
  assert.equal(runs.length, 1);
  await cutFor(310);
  assert.deepEqual(
    runs.map(({ signal }) => signal.aborted),
    [true, false],
  );
  await cluster.close();
});

test('the task of a sole voter keeps running', async () => {
  const { cluster, runs } = await start(1, {}, [1]);
  await cluster.time.advance(10_000);
  assert.deepEqual([runs.length, runs[0]?.signal.aborted], [1, false]);
  await cluster.close();
});
