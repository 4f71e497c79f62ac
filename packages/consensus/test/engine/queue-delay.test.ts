/** When a node takes requests, and when it refuses them because others wait: on a node that answers at a given pace. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { BusyError } from '../../src/base/errors.ts';
import { AdmissionControl, type Waiting } from '../../src/engine/admission.ts';
import { FakeTime } from '../support/fake-time.ts';
import { SETTLED_LOG } from '../support/waiting-calls.ts';

const REQUEST = new Uint8Array(72);
const PER_MS = 10;

interface Load {
  readonly durationMs: number;
  readonly request?: Uint8Array;
  /** How many the node can answer in a ms. Default `PER_MS`. */
  readonly perMs?: number;
  /** How many requests come in this ms. */
  readonly arrivals: (ms: number) => number;
  /** Answers come together, this long after those before them. Default 1. */
  readonly turnMs?: (ms: number) => number;
  /** None comes sooner. Default 1. */
  readonly latencyMs?: number;
  /** Is nothing done in this ms? Default: never. */
  readonly isStill?: (ms: number) => boolean;
}

function serve({ durationMs, arrivals, turnMs = () => 1, latencyMs = 1, isStill = () => false, ...rest }: Load) {
  const { request = REQUEST, perMs = PER_MS } = rest;
  const time = new FakeTime();
  const config = { maxUncommittedBytes: Number.MAX_SAFE_INTEGER, maxQueueDelayMs: 500 };
  const admission = new AdmissionControl({ clock: time, config, ...SETTLED_LOG });
  const taken: Waiting[] = [];
  const seen = { refused: 0, done: 0, longestMs: 0, lastMs: 0, refusedAtMs: 0 };
  let [room, nextMs] = [0, 0];
  const answer = (nowMs: number): void => {
    for (let next = taken[seen.done]; room > 0 && next !== undefined; next = taken[seen.done]) {
      if (nowMs - next.sinceMs < latencyMs) {
        return;
      }
      seen.longestMs = Math.max(seen.longestMs, nowMs - next.sinceMs);
      seen.lastMs = nowMs - next.sinceMs;
      seen.done += 1;
      room -= 1;
      admission.leave(next, nowMs);
    }
  };
  for (let nowMs = 0; nowMs < durationMs; nowMs += 1) {
    for (let count = arrivals(nowMs); count > 0; count -= 1) {
      try {
        taken.push(admission.enter(request, 10_000));
      } catch (error) {
        assert.ok(error instanceof BusyError && error.limit === 'maxQueueDelayMs');
        assert.ok(Number.isFinite(error.retryAfterMs));
        seen.refusedAtMs = nowMs;
        seen.refused += 1;
      }
    }
    room = Math.min(room + (isStill(nowMs) ? 0 : perMs), taken.length - seen.done);
    if (nowMs >= nextMs && !isStill(nowMs)) {
      nextMs = nowMs + turnMs(nowMs);
      answer(nowMs);
    }
    time.spend(1);
  }
  return seen;
}

const once = (ms: number, lengthMs: number) => (nowMs: number) => (nowMs === ms ? lengthMs : 1);

describe('a node takes', () => {
  const few = (ms: number): number => (ms % 5 === 0 ? 1 : 0);
  const bursts = (ms: number): number => (ms % 1000 === 500 ? 2500 : few(ms));
  const most = (): number => 0.9 * PER_MS;
  const healthy: Readonly<Record<string, Omit<Load, 'durationMs'>>> = {
    'nearly as many as it can do': { arrivals: most },
    'seven tenths of that, though it stands still for 400 ms': {
      arrivals: () => 0.7 * PER_MS,
      latencyMs: 3,
      isStill: (ms) => ms % 2000 >= 1600,
    },
    'thousands at once, after few': { arrivals: bursts },
    'thousands at once, in long turns': { arrivals: bursts, turnMs: () => 90 },
    'thousands at once, far away from its leader': { arrivals: bursts, latencyMs: 150 },
    'all that come during an election, and after it': { arrivals: () => 2, turnMs: once(2000, 3000) },
    'all that come during an election, far away': { arrivals: () => 2, latencyMs: 150, turnMs: once(2000, 3000) },
  };
  for (const [what, load] of Object.entries(healthy)) {
    test(what, () => {
      const { refused, done } = serve({ durationMs: 6000, ...load });
      assert.deepEqual([refused, done > 0], [0, true]);
    });
  }
});

describe('of more than it can do, a node refuses the excess before those that were taken wait for long', () => {
  for (const { times, turnMs, withinMs } of [
    { times: 2, turnMs: 1, withinMs: 600 },
    { times: 10, turnMs: 1, withinMs: 1200 },
    { times: 10, turnMs: 100, withinMs: 2500 },
  ]) {
    test(`${times} times as much, in turns of ${turnMs} ms`, () => {
      const arrivals = (ms: number): number => (ms < 1300 ? Number(ms % 600 === 0) : times * PER_MS);
      const turns = (ms: number): number => (ms < 1300 ? 1 : turnMs);
      const { refused, done, longestMs } = serve({ durationMs: 3300, arrivals, turnMs: turns });
      const capacity = PER_MS * 2000;
      assert.ok(refused > (times - 2.2) * capacity, `${refused} were refused`);
      assert.ok(done > 0.9 * capacity, `only ${done} were done`);
      assert.ok(longestMs < withinMs, `somebody waited for ${longestMs} ms`);
    });
  }
});

describe('under an overload that lasts', () => {
  const arrivals = (): number => 2 * PER_MS;

  test('the queue is short, and the node as busy as with a long one', () => {
    const { done, lastMs } = serve({ durationMs: 3000, arrivals });
    assert.ok(done > 0.99 * 3000 * PER_MS && lastMs < 60, `${done} were done, the last in ${lastMs} ms`);
  });

  test('fewer large requests are enough for that', () => {
    assert.ok(serve({ durationMs: 3000, arrivals: () => 2, perMs: 1, request: new Uint8Array(1 << 20) }).lastMs < 60);
  });

  test('a node far away from its leader keeps enough under way', () => {
    assert.ok(serve({ durationMs: 4000, arrivals, latencyMs: 150 }).done > 0.95 * 4000 * PER_MS);
  });

  test('no flood gets in while nothing is answered', () => {
    assert.ok(serve({ durationMs: 3300, arrivals, isStill: (ms) => ms >= 2000 && ms < 3000 }).lastMs < 60);
  });

  test('bursts are taken whole again when it is over', () => {
    const bursts = (ms: number): number => (ms % 500 === 499 ? 2500 : 0);
    assert.ok(serve({ durationMs: 4000, arrivals: (ms) => (ms < 2000 ? arrivals() : bursts(ms)) }).refusedAtMs < 2000);
  });
});
