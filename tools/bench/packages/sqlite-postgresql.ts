/** Compares zlayer-sqlite, embedded and through `@libsql/client`, with PostgreSQL through `pg`. Each has three servers. */
import { fork } from 'node:child_process';
import { type Client, createClient } from '@libsql/client/http';
import type { Pool } from 'pg';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { RpcClient } from '../../shared/rpc.ts';
import { startPostgresql } from '../peers/postgresql.ts';
import { type Figure, loadFigure, plainFigure } from '../support/figure.ts';
import {
  CALLS_PER_SECOND,
  compareAtFixedRate,
  type FixedRateSystem,
  runSchedule,
  type Schedule,
} from '../support/fixed-rate.ts';
import { type LoadOptions, type LoadResult, runLoad } from '../support/load.ts';
import {
  alternate,
  chosenCases,
  chosenLevels,
  type LoadRunner,
  runLength,
  type Scenario,
  type ScenarioSettings,
  warmUpCalls,
} from '../support/scenario.ts';
import type { EmptySqlMethods } from './empty-sql-process.ts';
import { startCluster } from './sqlite-cluster.ts';
import { FIRST_ROWS, type Operation, rowId, rowValues } from './sqlite-table.ts';

/** Each operation gets a new number, from which it derives its row. */
type Operations = Readonly<Record<Operation, (number: number) => Promise<unknown>>>;

const START_TIMEOUT_MS = 60_000;
const CALLERS_MAX = 64;
const CASES = [
  { name: 'read', levels: [1, CALLERS_MAX] },
  { name: 'insert', levels: [1, CALLERS_MAX] },
  { name: 'transaction', levels: [1, 16] },
] as const;

const FILL: LoadOptions = { inFlight: CALLERS_MAX, length: { operations: FIRST_ROWS } };

/** The first inserts of one caller, on servers that are started for each round. */
const NEW_PROCESSES = { name: 'new processes', inFlight: 1 };

/** `@libsql/client` gets this share of a warm-up, because the whole one would take it twelve minutes. */
const REMOTE_WARM_UP_SHARE = 1 / 10;

const FIXED_RATE_CASES = CASES.map(({ name }) => ({ name: `${CALLS_PER_SECOND}/s ${name}`, operation: name }));

const POSTGRESQL_SCHEMA = 'CREATE TABLE t (id BIGSERIAL PRIMARY KEY, v TEXT, n INT); CREATE INDEX tn ON t (n)';

/** A single statement, so that it does not warm up the processes. */
const INSERT_FIRST_ROWS = `INSERT INTO t (v, n) VALUES ${Array.from({ length: FIRST_ROWS }, (_, row) => rowValues(row))
  .map(([v, n]) => `('${v}', ${n})`)
  .join(', ')}`;

function connect(address: string): Client {
  return createClient({ url: `http://${address}`, concurrency: CALLERS_MAX });
}

async function startEmptyServer(): Promise<AsyncDisposable & { readonly address: string }> {
  const [address = ''] = await freeAddresses(1);
  const rpc = new RpcClient<EmptySqlMethods>(fork(new URL('empty-sql-process.ts', import.meta.url)));
  await rpc.call('listen', address, START_TIMEOUT_MS);
  return { address, [Symbol.asyncDispose]: () => rpc.disconnect() };
}

function libsqlOperations(client: Client): Operations {
  const insert = (number: number) => ({ sql: 'INSERT INTO t (v, n) VALUES (?, ?)', args: rowValues(number) });
  const read = (number: number) => ({ sql: 'SELECT * FROM t WHERE id = ?', args: [rowId(number)] });
  return {
    read: (number) => client.execute(read(number)),
    insert: (number) => client.execute(insert(number)),
    async transaction(number) {
      const transaction = await client.transaction('write');
      const { rows } = await transaction.execute(read(number));
      await transaction.execute({
        sql: 'UPDATE t SET n = ? WHERE id = ?',
        args: [Number(rows[0]?.['n']) + 1, rowId(number)],
      });
      await transaction.execute(insert(number));
      await transaction.commit();
    },
  };
}

/** The statements have names, so PostgreSQL prepares each once per connection. */
function postgresqlOperations(pool: Pool): Operations {
  const insert = { name: 'insert', text: 'INSERT INTO t (v, n) VALUES ($1, $2)' };
  const lock = { name: 'lock', text: 'SELECT * FROM t WHERE id = $1 FOR UPDATE' };
  const update = { name: 'update', text: 'UPDATE t SET n = $1 WHERE id = $2' };
  return {
    read: (number) => pool.query({ name: 'read', text: 'SELECT * FROM t WHERE id = $1', values: [rowId(number)] }),
    insert: (number) => pool.query({ ...insert, values: rowValues(number) }),
    async transaction(number) {
      const connection = await pool.connect();
      try {
        await connection.query('BEGIN');
        const { rows } = await connection.query({ ...lock, values: [rowId(number)] });
        await connection.query({ ...update, values: [rows[0].n + 1, rowId(number)] });
        await connection.query({ ...insert, values: rowValues(number) });
        await connection.query('COMMIT');
      } finally {
        connection.release();
      }
    },
  };
}

/** Measures the first calls of new servers. PostgreSQL's standbys accept no writes, and their reads may be stale. */
async function measureAtFixedRate(
  settings: ScenarioSettings,
  { name, operation }: (typeof FIXED_RATE_CASES)[number],
): Promise<Figure[]> {
  await using cleanup = new AsyncDisposableStack();
  let count = 0;
  const remote = (operations: Operations) => (schedule: Schedule) =>
    runSchedule(() => operations[operation](++count), schedule);
  const { pool } = cleanup.use(await startPostgresql(CALLERS_MAX));
  await pool.query(`${POSTGRESQL_SCHEMA}; ${INSERT_FIRST_ROWS}`);
  const systems: FixedRateSystem[] = [{ name: 'PostgreSQL', callers: [remote(postgresqlOperations(pool))] }];
  for (const access of ['embedded', '@libsql/client']) {
    for (const [place, nodeCount] of Object.entries({ leader: 1, 'all nodes': 3 })) {
      const addresses = await freeAddresses(nodeCount);
      const cluster = cleanup.use(await startCluster({}, addresses));
      const clients = addresses.map(connect);
      await clients[0]?.execute(INSERT_FIRST_ROWS);
      const callers =
        access === 'embedded'
          ? cluster.callers(operation).slice(0, nodeCount)
          : clients.map(libsqlOperations).map(remote);
      systems.push({ name: `${access}, ${place}`, callers });
    }
  }
  return await compareAtFixedRate(settings, name, systems);
}

function measureNewProcesses(settings: ScenarioSettings): Promise<Figure[]> {
  let count = 0;
  const postgresql = async (load: LoadOptions): Promise<LoadResult> => {
    await using servers = await startPostgresql(CALLERS_MAX);
    await servers.pool.query(POSTGRESQL_SCHEMA);
    const { insert } = postgresqlOperations(servers.pool);
    return await runLoad(() => insert(++count), load);
  };
  const embedded = async (load: LoadOptions): Promise<LoadResult> => {
    await using cluster = await startCluster();
    return await cluster.load('insert', load);
  };
  return compareWithFirst(settings, NEW_PROCESSES, [
    { name: 'PostgreSQL', run: postgresql },
    { name: 'embedded', run: embedded },
  ]);
}

/** Returns the rate of each system, and then its ratio to that of the first, which is PostgreSQL. */
async function compareWithFirst(
  settings: ScenarioSettings,
  { name, inFlight }: { readonly name: string; readonly inFlight: number },
  systems: readonly { readonly name: string; readonly run: LoadRunner; readonly warmUpShare?: number }[],
): Promise<Figure[]> {
  for (const { run, warmUpShare = 1 } of name === NEW_PROCESSES.name ? [] : systems) {
    await run({ inFlight, length: { operations: Math.ceil(warmUpShare * warmUpCalls(settings, inFlight)) } });
  }
  const load = { inFlight, length: runLength(settings) };
  // The first round is a warm-up.
  const rounds = await alternate(systems, settings.repeats + 1, ({ run }) => run(load));
  const figures = rounds.map((all, at) => loadFigure(`${name}, ${inFlight}: ${systems[at]?.name}`, all.slice(1)));
  const ratios = figures.slice(1).map((figure) => {
    const values = figure.values.map((value, round) => value / (figures[0]?.values[round] ?? Number.NaN));
    return plainFigure(`  ${figure.name} / PostgreSQL`, 'x', values);
  });
  return [...figures, ...ratios];
}

export const sqlitePostgresql: Scenario = {
  name: 'sqlite-postgresql',
  title: 'embedded and through @libsql/client, beside PostgreSQL with quorum commit; CPU time of the callers',
  async *measure(settings) {
    for (const each of chosenCases(settings, FIXED_RATE_CASES)) {
      yield* await measureAtFixedRate(settings, each);
    }
    if (chosenCases(settings, [NEW_PROCESSES]).length > 0) {
      yield* await measureNewProcesses(settings);
    }
    await using postgresql = await startPostgresql(CALLERS_MAX);
    const [address = ''] = await freeAddresses(1);
    await using cluster = await startCluster({}, [address]);
    await using emptyServer = await startEmptyServer();
    await postgresql.pool.query(POSTGRESQL_SCHEMA);

    let count = 0;
    const remote = (operations: Operations) => (operation: Operation, load: LoadOptions) =>
      runLoad(() => operations[operation](++count), load);
    const reference = { name: `PostgreSQL ${postgresql.version}`, run: remote(postgresqlOperations(postgresql.pool)) };
    const embedded = { name: 'embedded', run: cluster.load };
    const libsql = (name: string, server: string) => ({
      name,
      run: remote(libsqlOperations(connect(server))),
      warmUpShare: REMOTE_WARM_UP_SHARE,
    });
    const systems = [
      reference,
      embedded,
      libsql('@libsql/client', address),
      libsql('@libsql/client, empty server', emptyServer.address),
    ];
    for (const { run } of [reference, embedded]) {
      await run('insert', FILL);
    }
    for (const { name, levels } of chosenCases(settings, CASES)) {
      for (const inFlight of chosenLevels(settings, levels)) {
        const runners = systems.map((system) => ({ ...system, run: (load: LoadOptions) => system.run(name, load) }));
        yield* await compareWithFirst(settings, { name, inFlight }, runners);
      }
    }
    for (const { name, levels } of chosenCases(settings, [{ name: 'lease read', levels: [1, CALLERS_MAX] }])) {
      await using leased = await startCluster({ config: { leaseReads: true } });
      await leased.load('insert', FILL);
      for (const inFlight of chosenLevels(settings, levels)) {
        yield* await compareWithFirst(settings, { name, inFlight }, [
          { name: reference.name, run: (load) => reference.run('read', load) },
          { name: embedded.name, run: (load) => leased.load('lease-read', load) },
        ]);
      }
    }
  },
};
