/** The rules for timers that cluster version 7 has introduced. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type AppHost, appBuilder, type When } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import { applyAtVersion } from '../support/cluster-version.ts';

const HOUR_MS = 3_600_000;
const { command, define } = appBuilder(() => ({ runs: 0 }));
const nextTime = (_input: unknown, afterMs: number): number => (Math.floor(afterMs / HOUR_MS) + 1) * HOUR_MS;
const run = command({ nextTime, run: (state, _input: unknown) => ++state.runs });
const other = command({ run: (_state, _input: unknown) => undefined });

interface Declaration {
  readonly when: When;
  readonly input?: unknown;
  readonly isOther?: boolean;
  readonly cancelsFirst?: boolean;
}

const declare = command({
  run(_state, { when, input, isOther, cancelsFirst }: Declaration, { schedule, cancel, timeMs }) {
    if (cancelsFirst === true) {
      cancel('job');
    }
    schedule('job', isOther === true ? other : run, input, when);
    return timeMs;
  },
});
const jobs = define({ commands: { declare }, internalCommands: { run, other } });

async function start(clusterVersion = 7) {
  const instantiate = (host?: AppHost) => {
    const instance = jobs.instantiate(host);
    applyAtVersion(instance.stateMachine, () => clusterVersion);
    return instance;
  };
  const cluster = await startTestCluster({ app: { instantiate }, nodes: 1 });
  const set = async (declaration: Declaration) =>
    (await cluster.run(cluster.node(1).commands.declare(declaration))).value;
  const dueMs = async () => (await cluster.run(cluster.node(1).timers.get('job')))?.atMs;
  return { cluster, set, dueMs };
}

describe('a time in seconds', () => {
  test('is refused, with or without an interval', async () => {
    const { set, dueMs } = await start();
    for (const when of [{ atMs: 1e9 }, { atMs: 1e10 - 0.5 }, { atMs: 1.8e9, everyMs: HOUR_MS }]) {
      await assert.rejects(set({ when }), /looks like a time in seconds: multiply it by 1000/);
    }
    assert.equal(await dueMs(), undefined);
  });

  test('is not confused with another time in the past, or with a long delay', async () => {
    const { cluster, set } = await start();
    for (const when of [{ atMs: 0 }, { atMs: 1e9 - 1 }, { atMs: 1e10 }, { afterMs: 2e9 }]) {
      await set({ when });
      await cluster.advance(100);
    }
    assert.equal(cluster.state(1).runs, 3);
  });

  test('fires at once in an entry before cluster version 7', async () => {
    const { cluster, set } = await start(6);
    await set({ when: { atMs: 1.8e9 } });
    await cluster.advance(100);
    assert.equal(cluster.state(1).runs, 1);
  });
});

describe('a recurring timer that is declared again', () => {
  const INTERVALS: readonly When[] = [{ everyMs: HOUR_MS }, { everyMs: HOUR_MS, afterMs: 60_000 }];

  test('keeps its due time, and does not fire in between', async () => {
    for (const when of [...INTERVALS, { everyMs: HOUR_MS, atMs: 0 }, { recurring: true } as const]) {
      const { cluster, set, dueMs } = await start();
      await set({ when, input: { a: 1, b: 2 } });
      await cluster.advance(1000);
      const before = [await dueMs(), cluster.state(1).runs];
      await set({ when, input: { b: 2, a: 1 } });
      await cluster.advance(1000);
      assert.deepEqual([await dueMs(), cluster.state(1).runs], before);
    }
  });

  test('runs once for an outage, although the declaration comes first', async () => {
    const nextHour = (nowMs: number): When => ({ everyMs: HOUR_MS, atMs: nextTime(null, nowMs) });
    for (const whenAt of [(): When => ({ recurring: true }), nextHour, ...INTERVALS.map((when) => () => when)]) {
      const { cluster, set } = await start();
      await set({ when: whenAt(cluster.wallMs) });
      await cluster.advance(1000);
      cluster.crash(1);
      await cluster.advance(HOUR_MS);
      await cluster.restart(1);
      await set({ when: whenAt(cluster.wallMs) });
      await cluster.advance(10_000);
      assert.equal(cluster.state(1).runs, 1);
    }
  });

  test('starts anew if anything differs, or after cancel', async () => {
    const when = { everyMs: HOUR_MS };
    for (const [declaration, delayMs] of [
      [{ when, input: 'other' }, HOUR_MS],
      [{ when, isOther: true }, HOUR_MS],
      [{ when, cancelsFirst: true }, HOUR_MS],
      [{ when: { everyMs: 2 * HOUR_MS } }, 2 * HOUR_MS],
      [{ when: { ...when, afterMs: 5000 } }, 5000],
      [{ when: { afterMs: HOUR_MS } }, HOUR_MS],
    ] as const) {
      const { cluster, set, dueMs } = await start();
      await set({ when });
      await cluster.advance(1000);
      const timeMs = await set(declaration);
      assert.equal(await dueMs(), timeMs + delayMs);
    }
  });

  test('moves to an atMs that changes its occurrences', async () => {
    const { cluster, set, dueMs } = await start();
    const firstMs = Math.floor(cluster.wallMs) + 60_000;
    for (const atMs of [firstMs, firstMs + 1, firstMs + 1 + HOUR_MS, firstMs + 1]) {
      await set({ when: { everyMs: HOUR_MS, atMs } });
      assert.equal(await dueMs(), atMs);
    }
  });

  test('starts anew in an entry before cluster version 7', async () => {
    const { cluster, set, dueMs } = await start(6);
    await set({ when: { everyMs: HOUR_MS } });
    await cluster.advance(1000);
    const timeMs = await set({ when: { everyMs: HOUR_MS } });
    assert.equal(await dueMs(), timeMs + HOUR_MS);
  });
});
