/** Tests of virtual time: event order, and draining of microtasks between steps. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LivelockError, Timeline } from '../../../src/simulated/time/timeline.ts';

test('runs events in time order, and simultaneous events in scheduling order', async () => {
  const timeline = new Timeline();
  const seen: string[] = [];
  const note = (name: string) => () => seen.push(`${name} ${timeline.nowMs}`);
  timeline.after(5, note('c'));
  timeline.after(1, note('a'));
  timeline.after(5, note('d'));
  timeline.after(2, note('b'));
  await timeline.run(10);
  assert.deepEqual(seen, ['a 1', 'b 2', 'c 5', 'd 5']);
  assert.equal(timeline.nowMs, 10);
});

test('skips cancelled events, and leaves later events for the next run', async () => {
  const timeline = new Timeline();
  const seen: string[] = [];
  const cancel = timeline.after(1, () => seen.push('cancelled'));
  timeline.after(3, () => seen.push('later'));
  cancel();
  await timeline.run(2);
  assert.deepEqual(seen, []);
  await timeline.run(3);
  assert.deepEqual(seen, ['later']);
});

test('starts a step only after the microtasks of the previous one', async () => {
  const timeline = new Timeline();
  const seen: string[] = [];
  const hop = (left: number): void => {
    if (left === 0) {
      seen.push('promises');
    } else {
      queueMicrotask(() => hop(left - 1));
    }
  };
  timeline.after(1, () => hop(100));
  timeline.after(1, () => seen.push('next'));
  await timeline.run(1);
  assert.deepEqual(seen, ['promises', 'next']);
});

test('stops on halt, and rejects if a step throws', async () => {
  const timeline = new Timeline();
  const seen: string[] = [];
  timeline.after(1, () => timeline.halt());
  timeline.after(2, () => seen.push('too late'));
  await timeline.run(10);
  assert.deepEqual(seen, []);
  timeline.after(1, () => {
    throw new Error('broken');
  });
  await assert.rejects(timeline.run(10), /broken/);
});

test('detects a livelock', async () => {
  const timeline = new Timeline();
  const again = (): void => {
    timeline.after(0, again);
  };
  again();
  await assert.rejects(timeline.run(1), LivelockError);
});
