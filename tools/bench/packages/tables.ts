/** The other users of the store in LMDB: imports, pages, timers, effects, and the puts of coordination and etcd. */
import { join } from 'node:path';
import { Cluster } from '../../../packages/etcd/test/support/cluster.ts';
import { type Postgresql, startPostgresql } from '../peers/postgresql.ts';
import { makeScratch } from '../support/disk.ts';
import type { Figure } from '../support/figure.ts';
import { type LoadOptions, type LoadResult, runLoad } from '../support/load.ts';
import {
  chosenCases,
  chosenLevels,
  compareLoads,
  type LoadRunner,
  type Scenario,
  type ScenarioSettings,
} from '../support/scenario.ts';
import { loadMembers } from './etcd.ts';
import { grpcCaller } from './etcd-callers.ts';
import { type Access, chosenCheckouts, type StoreCluster, startStoreCluster } from './store-cluster.ts';
import type { TablesWork } from './tables-process.ts';
import { customers, randomPageStart } from './tables-rows.ts';

interface Side {
  readonly name: string;
  readonly run: LoadRunner;
}

/** `count` is the number of rows, timers or effects of each call. */
const TABLE_CASES = [
  { name: 'import, batches', kind: 'import', count: 1000, inFlight: 1 },
  { name: 'import, single rows', kind: 'import', count: 1, inFlight: 256 },
  ...[7, 50, 500].map((count) => ({ name: `page of ${count} rows`, kind: 'page', count, inFlight: 1 }) as const),
  { name: 'timers', kind: 'timers', count: 1000, inFlight: 1 },
  { name: 'effects', kind: 'effects', count: 1000, inFlight: 1 },
] as const;

type TableCase = (typeof TABLE_CASES)[number];

const PUT_CASES: readonly { readonly name: string; readonly bytes: number }[] = [
  { name: 'put 100 B', bytes: 100 },
  { name: 'put 5 kB', bytes: 5000 },
];

const BATCH_ROWS = 1000;
const PAGED_SHOP = 0;
const PLACEHOLDERS = Array.from(
  { length: BATCH_ROWS },
  (_, row) => `(${[1, 2, 3, 4, 5].map((at) => `$${5 * row + at}`)})`,
);
const INSERT = { name: 'insert', text: `INSERT INTO customers VALUES ${PLACEHOLDERS}` };
const PAGE = { name: 'page', text: 'SELECT * FROM customers WHERE shop = $1 AND id >= $2 ORDER BY id LIMIT $3' };
const SCHEMA = `
  CREATE TABLE customers (shop int, id int, email text, name text, cents int, PRIMARY KEY (shop, id));
  CREATE INDEX ON customers (shop, email)`;

/** Returns two sides for each cluster: one through its leader, and one through a remote client. */
function sidesOf<Work>(
  clusters: readonly StoreCluster<Work>[],
  runner: (cluster: StoreCluster<Work>, access: Access) => LoadRunner,
): Side[] {
  return clusters.flatMap((cluster) =>
    (['node', 'client'] as const).map((access) => ({
      name: `${cluster.name}, ${access}`,
      run: runner(cluster, access),
    })),
  );
}

/** V8 optimizes per-batch code only after many batches, so the warm-up uses small ones. */
async function warmUp({ isQuick }: ScenarioSettings, sides: readonly Side[], durationMs: number): Promise<void> {
  for (const { run } of sides) {
    await run({ inFlight: 4, length: { durationMs: isQuick ? 1 : durationMs } });
  }
}

function importInPostgresql({ pool, measure }: Postgresql, shop: number, rows: number): Promise<LoadResult> {
  let calls = 0;
  const insert = () => {
    const batch = customers(shop, BATCH_ROWS * calls++, BATCH_ROWS);
    return pool.query({ ...INSERT, values: batch.flatMap(Object.values) });
  };
  return measure(() => runLoad(insert, { inFlight: 1, length: { operations: rows / BATCH_ROWS } }));
}

async function* measureTables(settings: ScenarioSettings, cases: readonly TableCase[]): AsyncGenerator<Figure, void> {
  await using cleanup = new AsyncDisposableStack();
  const clusters: StoreCluster<TablesWork>[] = [];
  for (const checkout of chosenCheckouts(settings)) {
    clusters.push(cleanup.use(await startStoreCluster<TablesWork>('tables-process.ts', checkout)));
  }
  const postgresql = cleanup.use(await startPostgresql(1));
  const rows = settings.isQuick ? BATCH_ROWS : 100_000;
  const batches: LoadOptions = { inFlight: 1, length: { operations: rows / BATCH_ROWS } };
  await postgresql.pool.query(SCHEMA);
  await importInPostgresql(postgresql, PAGED_SHOP, rows);
  await postgresql.pool.query('VACUUM ANALYZE');
  for (const cluster of clusters) {
    await cluster.load('node', { kind: 'import', shop: PAGED_SHOP, first: 0, count: BATCH_ROWS }, batches);
  }
  let lastShop = PAGED_SHOP;
  for (const { name, kind, count, inFlight } of cases) {
    const sides = sidesOf(clusters, (cluster, access): LoadRunner => {
      if (kind !== 'import') {
        return (load) =>
          cluster.load(access, { kind, count, shop: PAGED_SHOP, rows }, load, { isRead: kind === 'page' });
      }
      if (count === BATCH_ROWS) {
        return () => cluster.load(access, { kind, count, shop: ++lastShop, first: 0 }, batches);
      }
      // To save time, the rounds and the warm-up share one import of single rows.
      const [shop, operations] = [++lastShop, Math.ceil(rows / (settings.repeats + 1))];
      let rounds = 0;
      return () =>
        cluster.load(access, { kind, count, shop, first: operations * rounds++ }, { inFlight, length: { operations } });
    });
    if (kind === 'page') {
      await warmUp(settings, sides, 1000);
      const page = () => postgresql.pool.query({ ...PAGE, values: [PAGED_SHOP, randomPageStart(rows, count), count] });
      sides.push({ name: 'PostgreSQL', run: (load) => postgresql.measure(() => runLoad(page, load)) });
    } else if (kind === 'import' && count === BATCH_ROWS) {
      sides.push({ name: 'PostgreSQL', run: () => importInPostgresql(postgresql, ++lastShop, rows) });
    }
    yield* await compareLoads(settings, { name, inFlight }, kind === 'page' ? sides : sides.map(countItems(count)));
  }
}

/** Makes the rate and the CPU time refer to the items of a call. The latency remains that of a call. */
function countItems(count: number): (side: Side) => Side {
  return ({ name, run }) => ({
    name,
    run: (load) => run(load).then((result) => ({ ...result, operations: result.operations * count })),
  });
}

async function* measureCoordination(settings: ScenarioSettings, cases: typeof PUT_CASES): AsyncGenerator<Figure, void> {
  await using cleanup = new AsyncDisposableStack();
  const clusters: StoreCluster<number>[] = [];
  for (const checkout of chosenCheckouts(settings)) {
    clusters.push(cleanup.use(await startStoreCluster<number>('keys-process.ts', checkout)));
  }
  for (const { name, bytes } of cases) {
    const sides = sidesOf(clusters, (cluster, access) => (load) => cluster.load(access, bytes, load));
    yield* comparePuts(settings, name, sides);
  }
}

async function* measureEtcd(settings: ScenarioSettings, cases: typeof PUT_CASES): AsyncGenerator<Figure, void> {
  await using cleanup = new AsyncDisposableStack();
  const clusters = new Map<string, Cluster>();
  for (const { name, folder } of chosenCheckouts(settings)) {
    const program = [process.execPath, ...process.execArgv, join(folder, 'packages/etcd/src/cli/main.ts')] as const;
    const cluster = await Cluster.start(program, { count: 3, directory: (await makeScratch()).directory });
    cleanup.defer(() => cluster.stop());
    clusters.set(name, cluster);
  }
  for (const { name, bytes } of cases) {
    const sides = [...clusters].map(([checkout, cluster]): Side => {
      const caller = cleanup.adopt(
        grpcCaller(cluster.addresses, Buffer.alloc(bytes, 'x')),
        ({ close }) => void close(),
      );
      let calls = 0;
      return { name: `${checkout}, gRPC`, run: (load) => loadMembers(cluster, () => caller.put(calls++), load) };
    });
    yield* comparePuts(settings, name, sides);
  }
}

async function* comparePuts(
  settings: ScenarioSettings,
  name: string,
  sides: readonly Side[],
): AsyncGenerator<Figure, void> {
  await warmUp(settings, sides, 2000);
  for (const inFlight of chosenLevels(settings, [64, 1])) {
    yield* await compareLoads(settings, { name, inFlight }, sides);
  }
}

export const tables: Scenario = {
  name: 'tables',
  title: 'imports, pages, timers, effects and puts on three durable nodes, through the leader and through a client',
  repeats: 3,
  async *measure(given) {
    const settings = { ...given, seconds: given.seconds ?? (given.isQuick ? 0.1 : 0.6) };
    const cases = chosenCases(settings, TABLE_CASES).filter(
      ({ inFlight }) => chosenLevels(settings, [inFlight]).length > 0,
    );
    if (cases.length > 0) {
      yield* measureTables(settings, cases);
    }
    for (const [store, measure] of Object.entries({ coordination: measureCoordination, etcd: measureEtcd })) {
      const puts = chosenCases(
        settings,
        PUT_CASES.map(({ name, bytes }) => ({ name: `${store} ${name}`, bytes })),
      );
      if (puts.length > 0) {
        yield* measure(settings, puts);
      }
    }
  },
};
