import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { MemStateMachine } from '../../../../src/adapters/storage/memory/index.ts';
import { collect, filledMap, metaOf, type Options, open, openMap, put, restore, take } from './mem-state-support.ts';

const LARGE = 20_000;

describe('while a snapshot of MemStateMachine is built', () => {
  test('requests are applied immediately to a Map of objects', async () => {
    const machine = await filledMap(20_000);
    const before = structuredClone(machine.state);
    const view = await machine.snapshot();
    const chunks: Uint8Array[] = [];
    let index = 20_000;
    for await (const chunk of view.chunks()) {
      chunks.push(chunk);
      index += 1;
      assert.deepEqual(machine.apply([put(index, `key ${index % 30_000}`, 'late')]), [null]);
    }
    await view.close();
    assert.ok(index > 20_005, `${index - 20_000} requests were applied meanwhile`);
    const copy = await openMap();
    await restore(copy, view, chunks);
    assert.deepEqual([...copy.state], [...before]);
    assert.equal(machine.applied().lastApplied.index, index);
  });

  test('requests are applied synchronously to a state of primitive values', async () => {
    const states: Options<unknown>['initialState'][] = [
      () => new Map(numbers(5000).map((number) => [`key ${number}`, number])),
      () => new Set(numbers(5000)),
      () => ({ count: 0, totals: new Map(numbers(5000).map((number) => [number, `text ${number}`])) }),
      () => numbers(5000),
    ];
    for (const initialState of states) {
      const machine = await open({ initialState, apply: () => null });
      const view = await machine.snapshot();
      assert.deepEqual(machine.apply([put(1, 'late', 1)]), [null]);
      const copy = await open({ initialState, apply: () => null });
      await restore(copy, view, await collect(view));
      assert.deepEqual(copy.state, initialState());
    }
  });

  test('requests wait for a snapshot hook unless it is detached', async () => {
    const options: Partial<Options<Map<unknown, unknown>>> = {
      snapshot: (state) => [...state],
      restore: async (parts) => {
        const state = new Map<unknown, unknown>();
        for await (const part of parts) {
          if (Array.isArray(part)) {
            state.set(part[0], part[1]);
          }
        }
        return state;
      },
    };
    for (const isSnapshotDetached of [false, true]) {
      const machine = await filledMap(20_000, { ...options, isSnapshotDetached });
      const view = await machine.snapshot();
      const applied = machine.apply([put(20_001, 'key 7', 'late')]);
      assert.equal(Array.isArray(applied), isSnapshotDetached);
      const copy = await openMap(options);
      await restore(copy, view, await collect(view));
      await applied;
      assert.equal(machine.state.get('key 7'), 'late');
      assert.deepEqual(copy.state, (await filledMap(20_000)).state);
    }
  });

  test('a view that is closed halfway releases its references', async () => {
    const machine = await filledMap(20_000);
    const replaced = weakRefTo(machine.state.get('key 19000'));
    const view = await machine.snapshot();
    for await (const chunk of view.chunks()) {
      assert.ok(chunk.byteLength > 0);
      assert.deepEqual(machine.apply([put(20_001, 'key 19000', 'late')]), [null]);
      await collectGarbage();
      assert.ok(replaced.deref() !== undefined, 'the view dropped a value that it has not encoded yet');
      break;
    }
    await view.close();
    await collectGarbage();
    assert.equal(replaced.deref(), undefined);
    assert.equal(view.applied.lastApplied.index, 20_000);
  });

  test('a restore replaces the state, and the view keeps the old state', async () => {
    const { snapshot, chunks } = await take(await filledMap(3));
    const machine = await openMap({ initialState: () => new Map(numbers(LARGE).map((number) => [number, number])) });
    const taken = machine.snapshot();
    await restore(machine, snapshot, chunks);
    assert.deepEqual(machine.apply([put(4, 'late', 1)]), [null]);
    const copy = await openMap();
    const view = await taken;
    await copy.restore(metaOf(view), view.codecId, view.chunks());
    assert.deepEqual(copy.state.size, LARGE);
    assert.equal(machine.state.size, 4);
  });

  test('contradictory snapshot options are rejected', () => {
    const options = { initialState: () => [1], apply: () => null };
    const hooks = { snapshot: () => [], restore: () => [1] };
    const cases: readonly [Options<number[]>, typeof TypeError][] = [
      [{ ...options, isSnapshotDetached: true }, TypeError],
      [{ ...options, ...hooks, isSnapshotDetached: true, *snapshot() {} }, TypeError],
      [{ ...options, ...hooks, isSnapshotDetached: true, async *snapshot() {} }, TypeError],
    ];
    for (const [rejected, type] of cases) {
      assert.throws(() => new MemStateMachine(rejected), type);
    }
  });
});

function numbers(count: number): number[] {
  return Array.from({ length: count }, (_, number) => number);
}

function weakRefTo(value: unknown): WeakRef<object> {
  assert.ok(typeof value === 'object' && value !== null);
  return new WeakRef(value);
}

/** Waits a tick first, because a WeakRef keeps its target alive until the end of the tick in which it was read. */
async function collectGarbage(): Promise<void> {
  setFlagsFromString('--expose-gc');
  const gc: () => void = runInNewContext('gc');
  await setImmediate();
  gc();
}
