import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { FakeTime } from '../../../support/fake-time.ts';
import { busyTimers, filledMap, type Options, open, openMap, restore, type Taken, take } from './mem-state-support.ts';

const KEYS = 50_000;
const CHUNK_BYTES = 64 * 1024;

/** The minimum number of yields per chunk. It is below 1 because frames and chunks do not align. */
const YIELDS_PER_CHUNK_MIN = 0.7;

describe('MemStateMachine yields to the event loop', () => {
  test('while a snapshot is encoded', async () => {
    let ticks = 0;
    const timers = busyTimers(() => (ticks += 1));
    const { chunks } = await take(await filledMap(KEYS, { timers }));
    assert.ok(ticks >= YIELDS_PER_CHUNK_MIN * chunksIn(chunks), `${ticks} ticks for ${chunksIn(chunks)} chunks`);
  });

  test('while a snapshot is restored from a stream that never waits', async () => {
    const { snapshot, chunks } = await take(await filledMap(KEYS));
    let ticks = 0;
    const copy = await openMap({ timers: busyTimers(() => (ticks += 1)) });
    for (const given of [chunks, [Buffer.concat(chunks)]]) {
      ticks = 0;
      await restore(copy, snapshot, given);
      assert.ok(ticks >= YIELDS_PER_CHUNK_MIN * chunksIn(chunks), `${ticks} ticks for ${chunksIn(chunks)} chunks`);
      assert.equal(copy.state.size, KEYS);
    }
  });

  test('while it encodes a large value with a shared reference', async () => {
    const items = Array.from({ length: KEYS }, (_, number) => ({ number }));
    let ticks = 0;
    const options: Options<unknown> = { initialState: () => ({ items, again: items[0] }), apply: () => null };
    const { chunks } = await take(await open({ ...options, timers: busyTimers(() => (ticks += 1)) }));
    assert.ok(ticks > 0, 'the value was encoded without yielding');
    assert.ok(chunks.length > 1);
  });

  test('with the system timers by default', async () => {
    const machine = await filledMap(KEYS);
    const { taken, ticks } = await countTicks(() => take(machine));
    assert.ok(ticks >= YIELDS_PER_CHUNK_MIN * chunksIn(taken.chunks), `${ticks} ticks`);
    const copy = await openMap();
    const restored = await countTicks(() => restore(copy, taken.snapshot, taken.chunks));
    assert.ok(restored.ticks >= YIELDS_PER_CHUNK_MIN * chunksIn(taken.chunks), `${restored.ticks} ticks`);
  });

  test('while slow hooks process the parts of a small state', async () => {
    const clock = new FakeTime();
    let longestMs = 0;
    let lastTickMs = 0;
    const options: Options<number[]> = {
      initialState: () => Array.from({ length: 100 }, (_, number) => number),
      apply: () => null,
      *snapshot(state) {
        for (const number of state) {
          clock.spend(1);
          yield number;
        }
      },
      async restore(parts) {
        const state: number[] = [];
        for await (const part of parts) {
          clock.spend(1);
          state.push(Number(part));
        }
        return state;
      },
      clock,
      timers: busyTimers(() => {
        longestMs = Math.max(longestMs, clock.nowMs() - lastTickMs);
        lastTickMs = clock.nowMs();
      }),
    };
    const machine = await open(options);
    const { snapshot, chunks } = await take(machine);
    await restore(machine, snapshot, chunks);
    assert.deepEqual([machine.state.length, clock.nowMs()], [100, 200]);
    assert.ok(longestMs > 0 && longestMs <= 12, `the event loop was blocked for ${longestMs} ms`);
  });

  test('except for a small state', async () => {
    const timers = busyTimers(() => assert.fail('unexpected yield'));
    const machine = await filledMap(100, { clock: new FakeTime(), timers });
    const { snapshot, chunks } = await take(machine);
    await restore(machine, snapshot, chunks);
    assert.equal(machine.state.size, 100);
  });
});

function chunksIn(chunks: Taken['chunks']): number {
  return Math.floor(Buffer.concat(chunks).byteLength / CHUNK_BYTES);
}

/** Counts the event-loop ticks that pass while `run` is running. */
async function countTicks<Result>(
  run: () => Promise<Result>,
): Promise<{ readonly taken: Result; readonly ticks: number }> {
  let [ticks, isDone] = [0, false];
  const counting = (async () => {
    while (!isDone) {
      await setImmediate();
      ticks += 1;
    }
  })();
  const taken = await run();
  isDone = true;
  await counting;
  return { taken, ticks };
}
