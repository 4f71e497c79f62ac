/** Tests that a simulated process has the event loop of Node.js: timers, then I/O, then immediates. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimProcess } from '../../../src/simulated/time/sim-process.ts';
import { Timeline } from '../../../src/simulated/time/timeline.ts';

function setUp(rate: number = 1): {
  timeline: Timeline;
  process: SimProcess;
  seen: string[];
  note: (name: string) => () => void;
} {
  const timeline = new Timeline();
  const process = new SimProcess({ timeline, onSettled: () => undefined, startMs: 1000, rate, wallOffsetMs: 0 });
  const seen: string[] = [];
  const note = (name: string) => () => {
    seen.push(`${name} ${timeline.nowMs}`);
  };
  return { timeline, process, seen, note };
}

test('runs timers, then I/O, then immediates', async () => {
  const { timeline, process, seen, note } = setUp();
  process.setTimer(5, note('timer'));
  timeline.after(2, () => process.stall(10));
  timeline.after(3, () => process.scheduleImmediate(note('turn')));
  timeline.after(4, () => process.io(note('io')));
  await timeline.run(20);
  assert.deepEqual(seen, ['timer 12', 'io 12', 'turn 12']);
});

test('runs an immediate scheduled by an immediate after the next I/O phase', async () => {
  const { timeline, process, seen, note } = setUp();
  process.scheduleImmediate(() => {
    note('first')();
    process.scheduleImmediate(note('second'));
    process.io(note('io'));
  });
  await timeline.run(1);
  assert.deepEqual(seen, ['first 0', 'io 0', 'second 0']);
});

test('delays timers by at least a millisecond, preserves their order, and can cancel them', async () => {
  const { timeline, process, seen, note } = setUp();
  process.setTimer(0, note('a'));
  process.setTimer(1, note('b'));
  process.setTimer(1, note('c')).cancel();
  await timeline.run(5);
  assert.deepEqual(seen, ['a 1', 'b 1']);
});

test('runs its clock at its own rate, and applies a new rate from then on', async () => {
  const { timeline, process, seen, note } = setUp(2);
  process.setTimer(10, note('fast'));
  await timeline.run(5);
  assert.deepEqual(seen, ['fast 5']);
  assert.equal(process.nowMs(), 1010);
  process.setTimer(10, note('slow'));
  process.setRate(0.5);
  await timeline.run(100);
  assert.deepEqual(seen, ['fast 5', 'slow 25']);
});

test('moves the wall clock without the monotonic clock', () => {
  const { process } = setUp();
  const [wallMs, nowMs] = [process.wallMs(), process.nowMs()];
  process.jumpWallClock(-5000);
  assert.equal(process.wallMs(), wallMs - 5000);
  assert.equal(process.nowMs(), nowMs);
});

test('advances its clock and blocks other callbacks during a slow callback', async () => {
  const { timeline, process, seen, note } = setUp();
  process.io(() => {
    process.spend(7);
    seen.push(`after ${process.nowMs()}`);
  });
  process.io(note('next'));
  await timeline.run(20);
  assert.deepEqual(seen, ['after 1007', 'next 7']);
});

test('runs nothing after it is killed', async () => {
  const { timeline, process, seen, note } = setUp();
  process.setTimer(1, note('timer'));
  process.io(() => process.kill());
  process.io(note('io'));
  process.scheduleImmediate(note('turn'));
  await timeline.run(10);
  process.io(note('late'));
  process.setTimer(1, note('late'));
  await timeline.run(20);
  assert.deepEqual(seen, []);
});

test('crashes after the given number of port calls', () => {
  const { process } = setUp();
  process.crashAfter(2, () => process.kill());
  assert.deepEqual(
    [process.portCall(), process.portCall(), process.portCall(), process.portCall()],
    [true, true, false, false],
  );
});
