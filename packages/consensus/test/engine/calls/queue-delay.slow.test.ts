/** Admission control against a model of a node with a fixed throughput. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { BusyError } from '../../../src/base/errors.ts';
import { AdmissionControl, Ticket } from '../../../src/engine/calls/admission.ts';
import { fakeEnvironment } from '../../support/fake-environment.ts';
import { FakeTime } from '../../support/fake-time.ts';
import { SETTLED_LOG } from '../../support/waiting-calls.ts';

const REQUEST = new Uint8Array(72);
const PER_MS = 10;

interface Load {
  readonly durationMs: number;
  readonly request?: Uint8Array;
  /** The node's throughput per millisecond. Default: `PER_MS`. */
  readonly perMs?: number;
  /** The number of requests that arrive in this millisecond. */
  readonly arrivals: (ms: number) => number;
  /** The gap between two batches of responses. Default: 1. */
  readonly turnMs?: (ms: number) => number;
  /** The minimum latency. Default: 1. */
  readonly latencyMs?: number;
  /** True if the node is stalled in this millisecond. Default: never. */
  readonly isStill?: (ms: number) => boolean;
}

function serve({ durationMs, arrivals, turnMs = () => 1, latencyMs = 1, isStill = () => false, ...rest }: Load) {
  const { request = REQUEST, perMs = PER_MS } = rest;
  const time = new FakeTime();
  const config = { maxUncommittedBytes: Number.MAX_SAFE_INTEGER, maxQueueDelayMs: 500 };
  const admission = new AdmissionControl(fakeEnvironment(time, { config }), SETTLED_LOG);
  const taken: Ticket[] = [];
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
        taken.push(admission.enter(new Ticket(request.byteLength), 10_000));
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

describe('admits', () => {
  const few = (ms: number): number => (ms % 5 === 0 ? 1 : 0);
  const bursts = (ms: number): number => (ms % 1000 === 500 ? 2500 : few(ms));
  const most = (): number => 0.9 * PER_MS;
  const healthy: Readonly<Record<string, Omit<Load, 'durationMs'>>> = {
    'a load just below its capacity': { arrivals: most },
    '70 % of that load, despite a stall of 400 ms': {
      arrivals: () => 0.7 * PER_MS,
      latencyMs: 3,
      isStill: (ms) => ms % 2000 >= 1600,
    },
    'a burst of thousands after a light load': { arrivals: bursts },
    'a burst of thousands when responses come in large batches': { arrivals: bursts, turnMs: () => 90 },
    'a burst of thousands with a high latency to the leader': { arrivals: bursts, latencyMs: 150 },
    'all requests during and after an election': { arrivals: () => 2, turnMs: once(2000, 3000) },
    'all requests during an election, with a high latency': {
      arrivals: () => 2,
      latencyMs: 150,
      turnMs: once(2000, 3000),
    },
  };
  for (const [what, load] of Object.entries(healthy)) {
    test(what, () => {
      const { refused, done } = serve({ durationMs: 6000, ...load });
      assert.deepEqual([refused, done > 0], [0, true]);
    });
  }
});

describe('rejects the load above its capacity before admitted requests wait too long', () => {
  for (const { times, turnMs, withinMs } of [
    { times: 2, turnMs: 1, withinMs: 600 },
    { times: 10, turnMs: 1, withinMs: 1200 },
    { times: 10, turnMs: 100, withinMs: 2500 },
  ]) {
    test(`at ${times} times the capacity, with a batch every ${turnMs} ms`, () => {
      const arrivals = (ms: number): number => (ms < 1300 ? Number(ms % 600 === 0) : times * PER_MS);
      const turns = (ms: number): number => (ms < 1300 ? 1 : turnMs);
      const { refused, done, longestMs } = serve({ durationMs: 3300, arrivals, turnMs: turns });
      const capacity = PER_MS * 2000;
      assert.ok(refused > (times - 2.2) * capacity, `${refused} were rejected`);
      assert.ok(done > 0.9 * capacity, `only ${done} were done`);
      assert.ok(longestMs < withinMs, `a caller waited for ${longestMs} ms`);
    });
  }
});

describe('under a sustained overload', () => {
  const arrivals = (): number => 2 * PER_MS;

  test('keeps the queue short without losing throughput', () => {
    const { done, lastMs } = serve({ durationMs: 3000, arrivals });
    assert.ok(done > 0.99 * 3000 * PER_MS && lastMs < 60, `${done} were done, the last in ${lastMs} ms`);
  });

  test('keeps fewer requests queued when they are large', () => {
    assert.ok(serve({ durationMs: 3000, arrivals: () => 2, perMs: 1, request: new Uint8Array(1 << 20) }).lastMs < 60);
  });

  test('keeps enough requests in flight when the latency to the leader is high', () => {
    assert.ok(serve({ durationMs: 4000, arrivals, latencyMs: 150 }).done > 0.95 * 4000 * PER_MS);
  });

  test('keeps rejecting during a stall', () => {
    assert.ok(serve({ durationMs: 3300, arrivals, isStill: (ms) => ms >= 2000 && ms < 3000 }).lastMs < 60);
  });

  test('admits whole bursts again after the overload ends', () => {
    const bursts = (ms: number): number => (ms % 500 === 499 ? 2500 : 0);
    assert.ok(serve({ durationMs: 4000, arrivals: (ms) => (ms < 2000 ? arrivals() : bursts(ms)) }).refusedAtMs < 2000);
  });
});
