import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FailedRequest } from '../../../consensus/src/base/ports/apply-function.ts';
import { normalEntry } from '../../../consensus/src/core/entry.ts';
import { logId } from '../../../consensus/src/core/ids.ts';
import { msgpackCodec } from '../../../consensus/src/data/msgpack-codec.ts';
import { Driven } from '../../../consensus/test/support/driven.ts';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { StateEnvironment } from '../../src/disk/state-environment.ts';
import type { RangeOptions, StateTable } from '../../src/rows/state-transaction.ts';
import { LmdbStateMachine } from '../../src/store/lmdb-state-machine.ts';
import { entry, makeDirectory, openMachine } from './state-kit.ts';

type Table = Pick<StateTable<number, number>, 'put' | 'remove' | 'range' | 'count'>;

const KEYS = 40;
const REQUESTS = 1500;

/** Only a few ranges, so that they recur within a batch. */
const QUEUES: readonly RangeOptions<number>[] = [{}, { reverse: true }, { from: 10 }, { to: 30, reverse: true }];

/** Dequeues and enqueues rows at random. Returns the rows it saw, or sometimes throws them halfway. */
function work(tableOf: (name: string) => Table, seed: number): string {
  const random = new SeededRandom(seed);
  const seen: unknown[] = [];
  for (let steps = random.integer(1, 4); steps > 0; steps -= 1) {
    const table = tableOf(random.pick(['a', 'b']));
    const rows = table.range({ ...random.pick(QUEUES), limit: random.pick([0, 1, 1, 1, 2, KEYS]) });
    for (let puts = random.chance(0.1) ? random.below(KEYS) : 0; puts > 0; puts -= 1) {
      table.put(random.below(KEYS), seed);
    }
    // Iterators that are not exhausted are deliberately left open.
    for (let row = rows.next(); row.done !== true && random.chance(0.8); row = rows.next()) {
      seen.push(row.value);
      table.remove(random.chance(0.9) ? row.value[0] : random.below(KEYS));
    }
    seen.push(table.count(random.pick(QUEUES)));
    if (random.chance(0.03)) {
      throw new Error(seen.join(' '));
    }
  }
  return seen.join(' ');
}

function modelOf(rows: Map<number, number>): Table {
  return {
    put: (key, value) => void rows.set(key, value),
    remove: (key) => void rows.delete(key),
    count: ({ from = 0, to = KEYS } = {}) => [...rows.keys()].filter((key) => from <= key && key < to).length,
    range({ from = 0, to = KEYS, reverse = false, limit } = {}) {
      const found = [...rows].filter(([key]) => from <= key && key < to).sort(([a], [b]) => (reverse ? b - a : a - b));
      return found.slice(0, limit).values();
    },
  };
}

function expectedResults(): unknown[] {
  let [a, b] = [new Map<number, number>(), new Map<number, number>()];
  return Array.from({ length: REQUESTS }, (_, at) => {
    const before = [new Map(a), new Map(b)] as const;
    try {
      return work((name) => modelOf(name === 'a' ? a : b), at + 1);
    } catch (error) {
      [a, b] = before;
      return error;
    }
  });
}

for (const groupMax of [1, 10, 200]) {
  test(`queues give the same results in batches of up to ${groupMax} requests, whenever the state is written`, async (context) => {
    const codec = msgpackCodec<number, string>();
    const machine = new Driven(
      new LmdbStateMachine<number, string>({
        directory: makeDirectory(context),
        apply: (transaction, seed) => work((name) => transaction.table<number, number>(name), seed),
      }),
    );
    await machine.open();
    context.after(() => machine.close());
    const random = new SeededRandom(groupMax);
    const results: unknown[] = [];
    let write = Promise.resolve();
    while (results.length < REQUESTS) {
      const length = Math.min(random.integer(1, groupMax), REQUESTS - results.length);
      const indexes = Array.from({ length }, (_, at) => results.length + at + 1);
      const group = await machine.apply(indexes.map((at) => normalEntry(logId(1, at), 1, codec.encodeRequest(at))));
      results.push(...group.map((result) => (result instanceof FailedRequest ? result.error : result)));
      if (random.below(100) < length) {
        await write;
        write = machine.snapshot().then((view) => view.close());
      }
    }
    await write;
    assert.deepEqual(results, expectedResults());
  });
}

test('small rows are written once 8,192 have changed', async (context) => {
  const machine = await openMachine(context);
  const write = context.mock.method(StateEnvironment.prototype, 'write');
  await machine.apply([entry(1, { set: Object.fromEntries(Array.from({ length: 8191 }, (_, at) => [at, at])) })]);
  assert.equal(write.mock.callCount(), 0);
  await machine.apply([entry(2, { set: { last: 0 } })]);
  assert.equal(write.mock.callCount(), 1);
});
