import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BusyError } from '../../../src/base/errors.ts';
import { AdmissionControl, Ticket } from '../../../src/engine/calls/admission.ts';
import { ThroughputEstimator } from '../../../src/engine/calls/load-estimators.ts';
import { fakeEnvironment } from '../../support/fake-environment.ts';
import { FakeTime } from '../../support/fake-time.ts';

const SMALL_BYTES = 72;
const TIMEOUT_MS = 10_000;

function makeKit(maxUncommittedBytes = 1000) {
  const time = new FakeTime();
  const kit = { time, unappliedBytes: 0, settledIndex: 0 };
  const config = { maxUncommittedBytes, maxQueueDelayMs: 500 };
  const log = { isLeader: true, leaderId: 1, term: 1, lastIndex: 0, logBytesBetween: () => kit.unappliedBytes };
  const admission = new AdmissionControl(fakeEnvironment(time, { config }), {
    log,
    settledIndex: () => kit.settledIndex,
  });
  return Object.assign(kit, { admission, log });
}

function busy(limit: string, retryAfterMs?: number): (error: BusyError) => boolean {
  return (error) => error.limit === limit && (retryAfterMs === undefined || error.retryAfterMs === retryAfterMs);
}

test('counts a proposal from its admission to its response', () => {
  const { time, admission } = makeKit();
  const waiting = Array.from({ length: 5 }, () => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS));
  assert.throws(() => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS), busy('maxUncommittedBytes'));
  for (const each of [waiting[2], waiting[0], waiting[4]]) {
    if (each !== undefined) {
      admission.leave(each, time.nowMs());
    }
  }
  for (let count = 0; count < 3; count += 1) {
    admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS);
  }
  assert.throws(() => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS), busy('maxUncommittedBytes'));
});

test('counts unapplied entries even when no caller waits for them', () => {
  const kit = makeKit();
  kit.unappliedBytes = 900;
  assert.throws(() => kit.admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS), busy('maxUncommittedBytes'));
  kit.unappliedBytes = 100;
  kit.admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS);
});

test('admits a single proposal that exceeds the byte limit', () => {
  const { time, admission } = makeKit();
  admission.leave(admission.enter(new Ticket(5000), TIMEOUT_MS), time.nowMs());
});

test('rejects a proposal whose timeout is shorter than the queue delay', async () => {
  const { time, admission } = makeKit();
  const waiting = [1, 2, 3, 4, 5].map(() => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS));
  for (const each of waiting.slice(0, 4)) {
    await time.advance(300);
    admission.leave(each, time.nowMs());
  }
  await time.advance(50);
  assert.throws(() => admission.enter(new Ticket(SMALL_BYTES), 100), busy('maxQueueDelayMs', 300));
  admission.enter(new Ticket(SMALL_BYTES), 400);
  assert.throws(() => admission.enter(new Ticket(SMALL_BYTES), 400), busy('maxQueueDelayMs', 600));
});

test('limits the number of lagging entries, with a lower limit once the oldest is late', () => {
  const { time, admission, log } = makeKit();
  log.lastIndex = 5000;
  admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS);
  log.lastIndex = 65_536;
  assert.throws(() => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS), busy('pending-entries'));
  log.lastIndex = 5000;
  time.spend(501);
  assert.throws(() => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS), busy('delayed-entries'));
});

test('rejects a burst before any response is late when apply falls behind the commit index', () => {
  const { time, admission } = makeKit(Number.MAX_SAFE_INTEGER);
  for (let ms = 1; ms <= 60; ms += 1) {
    time.spend(1);
    admission.onApplied(ms, 100 + 10 * ms);
  }
  Array.from({ length: 32 }, () => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS));
  assert.throws(() => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS), busy('maxQueueDelayMs', 640));
  assert.doesNotThrow(() => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS, time.nowMs(), 'passing'));
  assert.doesNotThrow(
    () => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS, time.nowMs() + 501),
    'as during an election',
  );
  admission.onApplied(700, 700);
  admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS);
});

test('rejects forwarded proposals too, and counts uncommitted entries, when the leader lags', () => {
  const { time, admission, log } = makeKit(Number.MAX_SAFE_INTEGER);
  for (let ms = 1; ms <= 60; ms += 1) {
    time.spend(1);
    admission.onApplied(ms, 100 + ms);
  }
  const enter = () => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS, time.nowMs(), 'elsewhere');
  Array.from({ length: 100 }, enter);
  log.lastIndex = 660;
  assert.throws(enter, busy('maxQueueDelayMs', 600));
});

test('keeps rejecting while the disk lags, even when its oldest entry is written', () => {
  const kit = makeKit();
  const { time, admission, log } = kit;
  const enter = (): void => admission.leave(admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS), null);
  log.lastIndex = 5000;
  enter();
  time.spend(600);
  [kit.settledIndex, log.lastIndex] = [5000, 15_000];
  assert.throws(enter, busy('delayed-entries'));
  kit.settledIndex = 11_000;
  enter();
});

/** Causes rejections for 600 ms while the first proposal of a burst is pending. */
function overload() {
  const { time, admission } = makeKit(100_000);
  const first = admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS);
  const others = Array.from({ length: 99 }, () => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS));
  for (let count = 0; count < 7; count += 1) {
    assert.equal(admission.overdue(first, time.nowMs()), null);
    time.spend(100);
    assert.throws(() => admission.enter(new Ticket(100_000), TIMEOUT_MS), busy('maxUncommittedBytes'));
  }
  return { time, admission, first, others };
}

test('drops an overdue proposal only under a sustained overload', () => {
  const { time, admission, first } = overload();
  assert.equal(admission.overdue(first, time.nowMs())?.code, 'BUSY');
  assert.equal(admission.overdue(admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS), time.nowMs()), null);
});

test('drops a queued proposal after a quarter of maxQueueDelayMs when the leader rejects', () => {
  const { time, admission } = makeKit(1_000_000);
  const [early] = Array.from({ length: 300 }, () => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS));
  const refusal = new BusyError('maxQueueDelayMs', 'the leader is busy', 600);
  admission.onLeaderBusy(refusal);
  time.spend(100);
  const late = admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS);
  assert.ok(early !== undefined && admission.overdue(early, time.nowMs()) === null);
  time.spend(150);
  assert.deepEqual([admission.overdue(early, time.nowMs()), admission.overdue(late, time.nowMs())], [refusal, null]);
});

test('rejects proposals that wait for the local apply when the node lags under overload', () => {
  const { time, admission } = makeKit();
  const enter = (caller: 'here' | 'passing'): void =>
    admission.leave(admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS, time.nowMs(), caller), null);
  admission.onApplied(1, 100_000);
  time.spend(600);
  enter('here');
  const held = admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS);
  for (let count = 0; count < 7; count += 1) {
    time.spend(100);
    assert.throws(() => admission.enter(new Ticket(1000), TIMEOUT_MS), busy('maxUncommittedBytes'));
  }
  admission.leave(held, null);
  assert.throws(() => enter('here'), busy('maxQueueDelayMs', 1300));
  enter('passing');
  admission.onApplied(100_000, 100_000);
  enter('here');
});

test('stays in overload when the queue is short only briefly', () => {
  const { time, admission, first, others } = overload();
  for (const each of others) {
    admission.leave(each, time.nowMs());
  }
  Array.from({ length: 30 }, () => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS));
  time.spend(300);
  assert.equal(admission.overdue(first, time.nowMs())?.code, 'BUSY');
});

test('admits only a few proposals after late responses, until one completes in time', () => {
  const { time, admission, others } = overload();
  for (const each of others) {
    admission.leave(each, time.nowMs());
  }
  Array.from({ length: 30 }, () => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS));
  const last = admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS);
  assert.throws(() => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS), busy('maxQueueDelayMs', 700));
  admission.leave(last, time.nowMs());
  assert.doesNotThrow(() => Array.from({ length: 100 }, () => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS)));
});

test('does not overestimate the queue delay after one expensive request', () => {
  const { time, admission } = makeKit(Number.MAX_SAFE_INTEGER);
  admission.onApplied(1, 5000);
  time.spend(400);
  admission.onApplied(2, 5000);
  assert.doesNotThrow(() => Array.from({ length: 100 }, () => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS)));
});

test('limits the number of proposals that wait for a leader', () => {
  const { admission } = makeKit(Number.MAX_SAFE_INTEGER);
  Array.from({ length: 131_072 }, () => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS));
  assert.throws(() => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS), busy('requests'));
});

test('reuses a rejection until a proposal completes or the rejection expires', () => {
  const { time, admission } = makeKit();
  const large = admission.enter(new Ticket(1000), TIMEOUT_MS);
  for (const end of [() => time.spend(10), () => admission.leave(large, null)]) {
    assert.throws(
      () => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS),
      (error) => error === admission.rejection,
    );
    end();
    assert.equal(admission.rejection, null);
  }
});

test('rejects on behalf of a busy leader for a short time when many proposals are pending', () => {
  const { time, admission } = makeKit(Number.MAX_SAFE_INTEGER);
  const error = new BusyError('maxQueueDelayMs', 'too many wait', 400);
  admission.onLeaderBusy(error);
  assert.equal(admission.rejection, null);
  const waiting = Array.from({ length: 256 }, () => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS));
  admission.onLeaderBusy(error);
  for (const each of waiting) {
    admission.leave(each, null);
  }
  assert.equal(admission.rejection, error);
  time.spend(100);
  assert.equal(admission.rejection, null);
});

test('still limits a queue when the previous one drained before its throughput was measured', () => {
  const { time, admission } = makeKit(Number.MAX_SAFE_INTEGER);
  const enterMany = () => Array.from({ length: 300 }, () => admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS));
  admission.leave(admission.enter(new Ticket(SMALL_BYTES), TIMEOUT_MS), time.nowMs());
  const first = enterMany();
  time.spend(100);
  for (const each of first) {
    admission.leave(each, time.nowMs());
  }
  time.spend(60);
  assert.doesNotThrow(enterMany);
});

test('does not raise the baseline latency for bursts that complete together', () => {
  const pace = new ThroughputEstimator(500);
  pace.onResponse(1, { count: 1, sinceMs: 1, ahead: 0 }, false);
  for (let sinceMs = 1000; sinceMs < 3000; sinceMs += 200) {
    pace.onCall(sinceMs, 0, 1);
    pace.onResponse(sinceMs + 190, { count: 1, sinceMs, ahead: 0 }, true);
    pace.onResponse(sinceMs + 195, { count: 1, sinceMs, ahead: 5000 }, false);
  }
  assert.equal(pace.shortQueueMs, 50);
});

test('does not raise the baseline latency for the few proposals admitted while the log is full', () => {
  const kit = makeKit(2 ** 25);
  const { time, admission } = kit;
  const largeBytes = 2 ** 20;
  const serveOne = (ms: number): void => {
    const waiting = admission.enter(new Ticket(largeBytes), TIMEOUT_MS);
    time.spend(ms);
    kit.unappliedBytes = 2 ** 25;
    assert.throws(() => admission.enter(new Ticket(largeBytes), TIMEOUT_MS), busy('maxUncommittedBytes'));
    kit.unappliedBytes = 0;
    admission.leave(waiting, time.nowMs());
  };
  const enter = (length: number) => Array.from({ length }, () => admission.enter(new Ticket(largeBytes), TIMEOUT_MS));
  for (const waiting of enter(30)) {
    time.spend(10);
    admission.leave(waiting, time.nowMs());
  }
  for (const ms of [150, 150, 150, 150, 150]) {
    serveOne(ms);
  }
  // The node completes one proposal per 10 ms, and the last responses were 150 ms apart.
  enter(15);
  assert.throws(() => enter(2), busy('maxQueueDelayMs'));
});

test('a follower takes a series of timeouts for a backlog, but not one timeout long after a quick failure', async () => {
  const { time, admission, log } = makeKit();
  log.isLeader = false;
  const call = async (waitMs: number, outcome: 'response' | 'failure'): Promise<void> => {
    const ticket = admission.enter(new Ticket(SMALL_BYTES), 1000);
    // The writes of other nodes are applied all the time.
    for (let step = 0; step < 4; step += 1) {
      await time.advance(waitMs / 4);
      log.lastIndex += 1;
      admission.onApplied(log.lastIndex, log.lastIndex);
    }
    admission.leave(ticket, outcome === 'response' ? time.nowMs() : null);
  };
  await call(20, 'response');
  // The leader rejects a request faster than it commits one.
  await call(4, 'failure');
  await call(20, 'response');
  await call(1000, 'failure');
  await call(1000, 'failure');
  await assert.rejects(call(20, 'response'), busy('delayed-entries'));
});

for (const [arrivalsPerStep, outcome] of [
  [15, 'rejects calls behind a growing queue'],
  [5, 'admits calls behind a draining queue'],
] as const) {
  test(`a leader that has just committed many entries at once ${outcome}`, async () => {
    const { time, admission, log } = makeKit();
    log.lastIndex = 500;
    admission.onApplied(1, 300);
    for (let appliedIndex = 300; appliedIndex < 400; appliedIndex += 10) {
      admission.onApplied(appliedIndex, appliedIndex);
      await time.advance(250);
      log.lastIndex += arrivalsPerStep;
    }
    const call = (): Ticket => admission.enter(new Ticket(SMALL_BYTES), 1000);
    if (arrivalsPerStep > 10) {
      assert.throws(call, /recent requests have waited/);
    } else {
      assert.doesNotThrow(call);
    }
  });
}

test('estimates the delay from the recent throughput if one response is slow after a long steady load', () => {
  const pace = new ThroughputEstimator(500);
  pace.onCall(0, 0, 100);
  for (let nowMs = 10; nowMs <= 10_000; nowMs += 10) {
    pace.onResponse(nowMs, { count: 100, sinceMs: nowMs - 10, ahead: 0 }, true);
  }
  pace.onResponse(10_010, { count: 1, sinceMs: 9700, ahead: 0 }, true);
  assert.equal(Math.round(pace.msFor(1000)), 100);
});
