/** A write runs only the watches again that have read its rows, and no watch misses a change. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { seededRandom } from '../../../../test/support/random.ts';
import { startTestCluster } from '../../../testing/src/index.ts';
import { table, tableBuilder } from '../../src/index.ts';
import { openInline } from './inline.ts';

interface Seat {
  hall: number;
  seat: number;
  owner: string;
  price?: number;
}

const seats = table<Seat>().key('hall', 'seat').index('owner', ['owner']);

const QUERIES = [
  (db, hall, seat) => db.seats.get({ hall, seat }),
  (db, hall, seat) => db.seats.has({ hall, seat }),
  (db, hall, seat) => db.seats.count({ prefix: { hall }, from: seat }),
  (db, hall, seat) => db.seats.range({ prefix: { hall }, to: seat }).toArray(),
  (db, hall, seat) => db.seats.range({ prefix: { hall }, from: seat, limit: 1 }).toArray(),
  (db, hall, seat) => db.seats.range({ prefix: { hall }, reverse: true }).find((row) => row.seat < seat),
  (db, hall) => db.seats.page({ prefix: { hall }, reverse: true, limit: 2 }),
  (db, hall) => db.seats.by.owner.range({ prefix: { owner: `o${hall}` }, limit: 2 }).toArray(),
  (db, hall) => db.seats.by.owner.count({ startsWith: `o${hall}` }),
];

function write(db, { hall, seat, owner }: Seat): void {
  const wasThere = db.seats.delete({ hall, seat });
  if (!wasThere || owner === 'o0') {
    db.seats.insert({ hall, seat, owner });
  }
}

for (const seed of [1, 2, 3]) {
  test(`a query that is not outdated has the result of a fresh one (seed ${seed})`, async (t) => {
    const random = seededRandom(seed);
    const below = (end: number): number => Math.floor(random() * end);
    const { replica, inGroup, inQuery } = await openInline(t, { seats });
    const watches = Array.from({ length: 60 }, (_, at) => {
      const [hall, seat] = [below(4), below(8)];
      return { run: () => inQuery((db) => QUERIES[at % QUERIES.length](db, hall, seat)), value: null, reads: null };
    });
    let skippedCount = 0;
    for (let step = 0; step < 150; step += 1) {
      const rows = Array.from({ length: 1 + below(2) }, () => ({
        hall: below(4),
        seat: below(8),
        owner: `o${below(4)}`,
      }));
      await inGroup(...rows.map((row) => (db) => write(db, row)));
      if (below(20) === 0) {
        await (below(2) === 0 ? replica.flush() : replica.restoreFrom(replica));
      }
      // A watch may be several groups behind.
      for (const watch of watches.filter(() => below(3) > 0)) {
        if (watch.reads?.isOutdated() === false) {
          skippedCount += 1;
          assert.deepEqual(watch.value, watch.run());
        } else {
          watch.reads = replica.machine.trackReads(() => Object.assign(watch, { value: watch.run() }));
        }
      }
    }
    assert.ok(skippedCount > 4000, String(skippedCount));
  });
}

test('a scan depends only on the rows up to its last, and a query with very many reads on all of them', async (t) => {
  const { replica, inCommand, inQuery } = await openInline(t, { seats, others: seats });
  const add = (name: string, seat: number) => inCommand((db) => db[name].insert({ hall: 0, seat, owner: 'a' }));
  await add('seats', 5);
  const first = replica.machine.trackReads(() => inQuery((db) => db.seats.range({ limit: 1 }).toArray()));
  const many = replica.machine.trackReads(() =>
    inQuery((db) => Array.from({ length: 5000 }, (_, seat) => db.seats.has({ hall: 0, seat: 10 + seat }))),
  );
  await add('others', 4);
  assert.deepEqual([first.isOutdated(), many.isOutdated()], [false, false]);
  await add('seats', 5009);
  assert.deepEqual([first.isOutdated(), many.isOutdated()], [false, true]);
  await inCommand((db) => Array.from({ length: 3000 }, (_, at) => db.$table('raw').put(`${at}`.padEnd(1500), 0)));
  assert.ok(first.isOutdated(), 'the changes are forgotten');
});

for (const [name, read] of Object.entries({
  lookups: (raw, key: string) => raw.get(key),
  scans: (raw, key: string) => [...raw.range({ from: key.trimEnd(), limit: 1 })],
})) {
  test(`the ${name} of long keys are recorded up to a size, and the rest as one range`, async (t) => {
    const { replica, inCommand, inQuery } = await openInline(t, { seats });
    const keyOf = (number: number): string => `${10_000 + number}`.padEnd(1500);
    const put = (...numbers: number[]) =>
      inCommand((db) => numbers.forEach((at) => void db.$table('raw').put(keyOf(at), 0)));
    const evenNumbers = Array.from({ length: 1000 }, (_, at) => 2 * at);
    // The rest begins in the middle, so its range must grow in both directions.
    const order = [...evenNumbers.slice(500), ...evenNumbers.slice(0, 500).reverse()];
    await put(...evenNumbers);
    const isOutdatedBy = async (number: number): Promise<boolean> => {
      const reads = replica.machine.trackReads(() =>
        inQuery((db) => order.forEach((at) => void read(db.$table('raw'), keyOf(at)))),
      );
      await put(number);
      return reads.isOutdated();
    };
    const outdating: number[] = [];
    for (const number of [0, 501, 1000, 1998, 1999]) {
      if (await isOutdatedBy(number)) {
        outdating.push(number);
      }
    }
    assert.deepEqual(outdating, [0, 501, 1000, 1998]);
  });
}

test('on a node, a watch runs again for its own rows and for a new default, but not for other rows', async (t) => {
  const runs: number[] = [];
  const release = (declaration: object, max: number) => {
    const { command, query, define } = tableBuilder({ seats: declaration as typeof seats });
    const hall = query({ run: (db, number: number) => runs.push(number) && QUERIES[3](db, number, 99) });
    return define({ commands: { write: command({ run: write }) }, queries: { hall }, versions: { min: 1, max } });
  };
  let app = release(seats, 1);
  const cluster = await startTestCluster({ app: () => app });
  t.after(() => cluster.close());
  const deploy = async (id: number): Promise<void> => {
    app = release(seats.field('price', { sinceVersion: 2, default: 5 }), 2);
    cluster.crash(id);
    await cluster.restart(id);
  };
  await deploy(1);
  const { commands, queries } = cluster.node(1);
  await cluster.run(commands.write({ hall: 9, seat: 1, owner: 'a' }));
  const latest = [1, 2].map((number) => {
    const seen = { value: null };
    void (async () => {
      for await (const value of queries.hall.watch(number)) {
        seen.value = value;
      }
    })().catch(() => undefined);
    return seen;
  });
  await cluster.until(() => latest.every(({ value }) => value !== null));
  runs.length = 0;
  await cluster.run(commands.write({ hall: 1, seat: 1, owner: 'a' }));
  await cluster.advance(2000);
  assert.deepEqual([runs, latest[0].value.length], [[1], 1]);
  await deploy(2);
  await deploy(3);
  await cluster.until(() => isDeepStrictEqual(latest[0].value, [{ hall: 1, seat: 1, owner: 'a', price: 5 }]));
});

test('a range that ends before it begins hides no other read', async (t) => {
  const { replica, inCommand, inQuery } = await openInline(t, { seats });
  await inCommand((db) => db.$table('raw').put(7, 'a'));
  const reads = replica.machine.trackReads(() =>
    inQuery((db) => [db.$table('raw').get(7), db.$table('raw').count({ from: 9, to: 1 })]),
  );
  await inCommand((db) => db.$table('raw').put(7, 'b'));
  assert.ok(reads.isOutdated());
});
