/** The work that the queues of effects cost, and when it is done. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EffectQueues, ROWS_PER_POLL } from '../../src/app/effect-queues.ts';
import { QueueBacklogs } from '../../src/app/queue-backlogs.ts';
import { type EffectRow, type EffectStage, effectTable, pack, type ReadTables } from '../../src/app/tables.ts';
import { fakeEnvironment } from '../support/fake-environment.ts';
import { FakeTime } from '../support/fake-time.ts';

const NOW_MS = 1000;

/** The tables of one effect, whose input is the name of its queue. Add rows in the order of their times. */
function setUp() {
  const rows = new Map<string, { readonly table: string; readonly row: EffectRow }>();
  const rowsOf = (table: string) => rows.values().flatMap((each) => (each.table === table ? [each.row] : []));
  const reads = { count: 0 };
  const tables: ReadTables = {
    names: () => assert.fail(),
    size: () => assert.fail(),
    get(table, key) {
      reads.count += 1;
      // Safe: all rows are effects.
      return (rows.get(key)?.table === table ? rows.get(key)?.row : undefined) as never;
    },
    earliest: (table, from) => rowsOf(table).filter(({ key }) => key >= (from?.key ?? '')),
  };
  let lastId = 0;
  const add = (stage: EffectStage, queue: string, dueMs = NOW_MS): string => {
    const key = String(++lastId).padStart(6, '0');
    const row = { key, dueMs, id: 1, $packed: pack(queue), inputHash: 0, failures: 0, unfinished: 0, error: null };
    rows.set(key, { table: effectTable(stage, 'mail'), row });
    return key;
  };
  // Safe: the queues read only these options.
  const effect = { queueOf: String, concurrencyPerQueue: 2 } as never;
  const queues = new EffectQueues('mail', effect, assert.ifError);
  const poll = (free = 10, nowMs = NOW_MS) => {
    const { taken, nextMs } = queues.poll(tables, nowMs, free, new Map());
    return { keys: taken.map(({ row }) => row.key), nextMs };
  };
  return { rows, reads, tables, effect, queues, add, poll };
}

test('a poll reads nothing for the attempts that an earlier poll has seen end', () => {
  const { rows, reads, queues, add, poll } = setUp();
  const key = add('pending', 'a');
  assert.deepEqual(poll().keys, [key]);
  rows.delete(key);
  queues.release(key);
  poll();
  reads.count = 0;
  assert.deepEqual([poll().keys, reads.count], [[], 0]);
});

test('a retry waits for its time, but a first attempt does not', () => {
  const { add, poll } = setUp();
  const [first, retry] = [add('pending', 'a', NOW_MS + 9), add('failing', 'a', NOW_MS + 5)];
  assert.deepEqual(poll(), { keys: [first], nextMs: NOW_MS + 5 });
  assert.deepEqual(poll(10, NOW_MS + 5), { keys: [retry], nextMs: Number.POSITIVE_INFINITY });
});

test('queues take turns, each within its concurrency, and all within the free slots', () => {
  const { rows, queues, add, poll } = setUp();
  const [a1 = '', a2, a3, b1, b2] = [...'aaabb'].map((queue) => add('pending', queue));
  assert.deepEqual([poll(3).keys, poll().keys], [[a1, b1, a2], [b2]]);
  rows.delete(a1);
  queues.release(a1);
  add('pending', 'b');
  assert.deepEqual(poll().keys, [a3]);
});

test('a poll reads or skips a limited number of rows, and then asks for the next poll at once', () => {
  const { rows, add, poll } = setUp();
  const keys = Array.from({ length: ROWS_PER_POLL + 1 }, () => add('pending', 'a'));
  assert.deepEqual([poll(0).nextMs, poll(0).nextMs], [NOW_MS, Number.POSITIVE_INFINITY]);
  for (const key of keys.slice(0, -1)) {
    rows.delete(key);
  }
  assert.deepEqual(poll(), { keys: [], nextMs: NOW_MS });
  assert.deepEqual(poll().keys, keys.slice(-1));
});

test('the status counts backlogs for a twentieth of the time, and shows no result that is long outdated', async () => {
  const { tables, effect, add } = setUp();
  const time = new FakeTime();
  const readTables = (read: (tables: ReadTables) => unknown): unknown => {
    time.spend(1);
    return read(tables);
  };
  const handle = { env: fakeEnvironment(time), assertRunning: () => undefined };
  const registry = { effects: new Map([['mail', effect]]) };
  // Safe: a count uses only these parts of the replica.
  const backlogs = new QueueBacklogs({ handle, registry, store: { readTables } } as never);
  // With a full slice of dead letters, a count takes four reads, and ends after the call that starts it.
  for (let count = 0; count < ROWS_PER_POLL; count += 1) {
    add('dead', 'a');
  }
  const pauseMs = 20 * 4;
  const shownAfter = async (ms: number): Promise<number | undefined> => {
    add('pending', 'a');
    time.spend(ms);
    const shown = backlogs.latest()[0]?.pending;
    await time.runTurns();
    return shown;
  };
  assert.equal(await shownAfter(0), undefined);
  assert.deepEqual([await shownAfter(pauseMs - 1), await shownAfter(1), await shownAfter(0)], [1, 1, 3]);
  assert.equal(await shownAfter(pauseMs + 10_000), 3);
  assert.deepEqual([await shownAfter(pauseMs + 10_001), await shownAfter(0)], [undefined, 6]);
});
