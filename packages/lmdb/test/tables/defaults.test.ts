/** A field's default applies from its version on, and rewrites no row. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { startTestCluster } from '../../../testing/src/index.ts';
import { table, tableBuilder } from '../../src/index.ts';
import { ChangeLayer } from '../../src/rows/change-layer.ts';

interface Order {
  id: number;
  cents: number;
  currency?: string | null;
}

const orders = table<Order>().key('id');
const withDefault = (value = 'EUR') => orders.field('currency', { sinceVersion: 2, default: value });
const indexed = withDefault().index('currency', ['currency'], { sinceVersion: 2 });

function release(declaration: object, max = 2, min = 1) {
  const { command, query, define } = tableBuilder({ orders: declaration as typeof indexed, copies: orders });
  const commands = {
    add: command({ run: (db, rows: Order[]) => rows.map((row) => db.orders.insert(row)) }),
    change: command({ run: (db, change: Order) => db.orders.update(change, (row) => void Object.assign(row, change)) }),
    // A copy would store the default on new nodes only, if they added it early.
    copy: command({ run: (db, id: number) => db.copies.insert({ ...db.orders.get({ id }), id: db.copies.count() }) }),
  };
  const queries = {
    all: query({
      run: (db) =>
        db.orders
          .range()
          .map(({ currency }) => currency)
          .toArray(),
    }),
    ids: query({
      run: (db, currency: string | null) =>
        db.orders.by.currency.page({ prefix: { currency }, limit: 9 }).items.map(({ id }) => id),
    }),
  };
  return { app: define({ commands, queries, versions: { min, max } }) };
}

const ROWS = [
  { id: 1, cents: 1 },
  { id: 2, cents: 1, currency: 'USD' },
  { id: 3, cents: 1, currency: null },
];

async function start(t: TestContext, rows: Order[] = ROWS) {
  let running = release(orders, 1);
  const cluster = await startTestCluster({ app: () => running.app });
  t.after(() => cluster.close());
  await cluster.run(cluster.node(1).commands.add(rows));
  const deploy = async (next: typeof running, ids = cluster.ids): Promise<void> => {
    running = next;
    for (const id of ids) {
      cluster.crash(id);
    }
    await Promise.all(ids.map((id) => cluster.restart(id)));
  };
  const untilActive = () => cluster.until(() => cluster.ids.every((id) => cluster.node(id).requestVersion() === 2));
  return { cluster, deploy, untilActive };
}

test('a rolling upgrade adds the default to lookups, scans, writes and a new index, but only at its version', async (t) => {
  const first = await startTestCluster(release(orders, 1));
  t.after(() => first.close());
  await first.run(first.node(1).commands.add(ROWS));
  const cluster = await first.upgrade(release(indexed), async (node) => {
    const { value } = await first.run(node.commands.copy(1));
    assert.equal(value.currency, node.requestVersion() === 2 ? 'EUR' : undefined);
  });
  const { commands, queries } = cluster.node(2);
  assert.deepEqual(await cluster.run(queries.all()), ['EUR', 'USD', null]);
  assert.deepEqual((await cluster.run(commands.add([{ id: 4, cents: 1 }]))).value, [
    { id: 4, cents: 1, currency: 'EUR' },
  ]);
  assert.equal((await cluster.run(commands.change({ id: 2, cents: 2, currency: undefined }))).value.currency, 'EUR');
  assert.deepEqual(await cluster.run(queries.ids('EUR')), [1, 2, 4]);
  await cluster.run(commands.change({ id: 1, cents: 1, currency: 'CHF' }));
  assert.deepEqual(await cluster.run(Promise.all(['EUR', 'CHF', null].map((each) => queries.ids(each)))), [
    [2, 4],
    [1],
    [3],
  ]);
  await cluster.agreedState();
});

test('the activation changes no row of the table', async (t) => {
  const { cluster, deploy, untilActive } = await start(t);
  await cluster.advance(2000);
  const set = t.mock.method(ChangeLayer.prototype, 'set');
  await deploy(release(withDefault()));
  await untilActive();
  assert.ok(!set.mock.calls.some((call) => call.arguments[0].startsWith('\x02orders')));
  assert.deepEqual(await cluster.run(cluster.node(1).queries.all()), ['EUR', 'USD', null]);
});

test('before the activation, nodes can return, and another default blocks the version', async (t) => {
  const { cluster, deploy, untilActive } = await start(t);
  await deploy(release(indexed), [1, 2]);
  await deploy(release(orders, 1), [1, 2]);
  await deploy(release(withDefault('USD')), [3]);
  await deploy(release(withDefault()), [1, 2]);
  const reasons = () => cluster.ids.flatMap((id) => cluster.node(id).health().reasons);
  await cluster.until(() => reasons().some(({ message }) => /declares other indexes or defaults/.test(message)));
  assert.deepEqual(await cluster.run(cluster.node(3).queries.all()), [undefined, 'USD', null]);
  await deploy(release(withDefault()), [3]);
  await untilActive();
});

test('a release that changes or forgets an active default does not start', async (t) => {
  const { cluster, deploy, untilActive } = await start(t);
  await deploy(release(withDefault()));
  await untilActive();
  for (const declaration of [withDefault('USD'), orders]) {
    await assert.rejects(deploy(release(declaration), [3]), /does not declare the default "EUR" of 'orders.currency'/);
  }
  const required = table<Required<Order>>()
    .key('id')
    .field('currency', { sinceVersion: 2, default: 'EUR', isRequired: true });
  await deploy(release(required, 2, 2), [3]);
  assert.deepEqual(await cluster.run(cluster.node(3).queries.all()), ['EUR', 'USD', null]);
  assert.throws(() => release(required), /'orders.currency' is absent in version 1, which this release supports/);
});

test('a new cluster has the default from its first write', async (t) => {
  const cluster = await startTestCluster(release(indexed));
  t.after(() => cluster.close());
  await cluster.run(cluster.node(1).commands.add(ROWS));
  assert.deepEqual(await cluster.run(cluster.node(1).queries.ids('EUR')), [1]);
});

test('an invalid default is refused with its cause', () => {
  for (const [declare, message] of [
    [() => orders.field('id', { sinceVersion: 2, default: 1 }), /not in the key/],
    [() => withDefault().field('currency', { sinceVersion: 3, default: 'USD' }), /no default yet/],
    [() => orders.field('currency', { sinceVersion: 1, default: 'EUR' }), /at least 2/],
    [() => orders.field('currency', { sinceVersion: 2, default: [] }), /must be a string, a finite number/],
    [() => orders.field('currency', { sinceVersion: 2 }), /must be a string, a finite number/],
    [() => release(withDefault().index('currency', ['currency'])), /older than the default of 'currency'/],
    [() => release(withDefault(), 1), /versions.max is 1/],
  ]) {
    assert.throws(declare, message);
  }
});
