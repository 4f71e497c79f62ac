/** Inserts of 200 bytes into a table with an index, and linearizable reads by key, on three processes. */
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { request } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { type DatabaseOptions, listBackups } from 'zlayer-sqlite';
import { storeAt } from '../../../packages/sqlite/test/backup/store-option.ts';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { RpcClient } from '../../shared/rpc.ts';
import { makeScratch } from '../support/disk.ts';
import type { Figure } from '../support/figure.ts';
import type { FixedRateSystem } from '../support/fixed-rate.ts';
import { type LoadOptions, type LoadResult, runLoad } from '../support/load.ts';
import {
  chosenCases,
  chosenLevels,
  compareLoads,
  measureLoad,
  type Scenario,
  type ScenarioSettings,
} from '../support/scenario.ts';
import type { SqliteMethods } from './sqlite-process.ts';
import { FIRST_ROWS, type Operation, rowId, rowValues } from './sqlite-table.ts';

const CALL_TIMEOUT_MS = 3_600_000;
/** Keeps the last upload of one round out of the next. */
const SETTLE_MS = 600;
const CALLERS = { leader: [1], follower: [2], 'all nodes': [1, 2, 3] };

interface Cluster extends AsyncDisposable {
  /** Divides the callers among the nodes `ids`. The latencies are those of the slowest node. */
  readonly load: (
    ids: readonly number[],
    operation: Operation | 'lease-read' | 'wide-schema',
    all: LoadOptions,
  ) => Promise<LoadResult>;
  /** Returns a caller in each node's process, the leader's first. */
  readonly callers: (operation: Operation) => FixedRateSystem['callers'];
}

/** Starts three nodes. Node 1 is the leader. The first nodes serve remote SQL at `sqlAddresses`. */
export async function startCluster(
  options: Partial<DatabaseOptions> = {},
  sqlAddresses: readonly string[] = [],
): Promise<Cluster> {
  const [peers, scratch] = [await freeAddresses(3), await makeScratch()];
  const nodes = peers.map((address, index) => {
    const child = fork(new URL('sqlite-process.ts', import.meta.url));
    return { id: index + 1, address, child, exit: once(child, 'exit'), rpc: new RpcClient<SqliteMethods>(child) };
  });
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(async () => {
    for (const { child, exit } of nodes.filter((node) => node.child.connected)) {
      child.disconnect();
      await exit;
    }
    await scratch.remove();
  });
  await Promise.all(
    nodes.map(({ id, address, rpc }) => {
      const own = { id, address, peers, directory: join(scratch.directory, `${id}`) };
      const sqlAddress = sqlAddresses[id - 1];
      return rpc.call(
        'open',
        { ...options, ...own, ...(sqlAddress !== undefined && { remote: { address: sqlAddress } }) },
        CALL_TIMEOUT_MS,
      );
    }),
  );
  const load: Cluster['load'] = async (ids, operation, all) => {
    const share = { ...all, inFlight: Math.ceil(all.inFlight / ids.length) };
    const chosen = nodes.filter(({ id }) => ids.includes(id));
    const results = await Promise.all(chosen.map(({ rpc }) => rpc.call(operation, share, CALL_TIMEOUT_MS)));
    return results.reduce((a, b) => ({
      ...(a.p99Ms > b.p99Ms ? a : b),
      operations: a.operations + b.operations,
      seconds: Math.max(a.seconds, b.seconds),
      cpuUs: a.cpuUs + b.cpuUs,
    }));
  };
  const callers: Cluster['callers'] = (operation) =>
    nodes.map(
      ({ rpc }) =>
        (schedule) =>
          rpc.call('schedule', { operation, schedule }, CALL_TIMEOUT_MS),
    );
  return Object.assign(cleanup.move(), { load, callers });
}

export const sqlite: Scenario = {
  name: 'sqlite',
  title: 'inserts, linearizable reads and read-only transactions on three processes; CPU time of the calling nodes',
  async *measure(settings) {
    await using cluster = await startCluster();
    await cluster.load(CALLERS.leader, 'insert', { inFlight: 64, length: { operations: FIRST_ROWS } });
    const cases = (['insert', 'read'] as const).flatMap((operation) =>
      Object.entries(CALLERS).map(([where, ids]) => ({ name: `${operation} on ${where}`, operation, ids })),
    );
    for (const { name, operation, ids } of chosenCases(settings, cases)) {
      for (const inFlight of chosenLevels(settings, [1, 16, 64, 256])) {
        const run = (load: LoadOptions) => cluster.load(ids, operation, load);
        yield await measureLoad(settings, { name: `${name}, ${inFlight} in flight`, inFlight }, run);
      }
    }
    // This case is the last, because it adds its tables to the database.
    for (const { name } of chosenCases(settings, [{ name: 'Drizzle, 50 wide tables, read-only' }])) {
      for (const inFlight of chosenLevels(settings, [1, 64])) {
        const run = (load: LoadOptions) => cluster.load(CALLERS.leader, 'wide-schema', load);
        yield await measureLoad(settings, { name: `${name}, ${inFlight} in flight`, inFlight }, run);
      }
    }
  },
};

async function compareWithBackup(settings: ScenarioSettings, name: string, store: string): Promise<Figure[]> {
  await using backedUp = await startCluster({ backup: { store } });
  await using plain = await startCluster();
  const runners = Object.entries({ backup: backedUp, 'no backup': plain }).map(([side, cluster]) => ({
    name: side,
    run: (load: LoadOptions) => sleep(SETTLE_MS).then(() => cluster.load(CALLERS.leader, 'insert', load)),
  }));
  const figures: Figure[] = [];
  for (const inFlight of chosenLevels(settings, [1, 64])) {
    figures.push(...(await compareLoads(settings, { name, inFlight }, runners)));
  }
  assert.notDeepEqual(await listBackups(await storeAt(store)), [], 'the backup is empty');
  return figures;
}

export const sqliteBackup: Scenario = {
  name: 'sqlite-backup',
  title: 'inserts with and without a backup to a directory and, if `weed` is installed, to S3; CPU time of the leader',
  async *measure(settings) {
    // Imported here, so that the other scenarios do not load the S3 client.
    const { hasSeaweedFs, withLocation } = await import('../../../packages/sqlite/test/backup/seaweedfs.ts');
    for (const { name } of chosenCases(settings, [
      { name: 'directory' },
      ...(hasSeaweedFs() ? [{ name: 'S3' }] : []),
    ])) {
      yield* await withLocation(name === 'S3', (store) => compareWithBackup(settings, name, store));
    }
  },
};

/** Sends statements over Hrana. It uses `node:http`, because `fetch` would take more CPU time than the server. */
async function execute(address: string, statements: readonly object[]): Promise<void> {
  const requests = [...statements.map((stmt) => ({ type: 'execute', stmt })), { type: 'close' }];
  const sent = request(`http://${address}/v2/pipeline`, { method: 'POST' });
  const [response] = await once(sent.end(JSON.stringify({ requests })), 'response');
  const body = await text(response);
  assert.ok(response.statusCode === 200 && !body.includes('"type":"error"'), body);
}

export const sqliteRemote: Scenario = {
  name: 'sqlite-remote',
  title: 'requests over Hrana to the leader of three processes; CPU time of the client',
  async *measure(settings) {
    const [address = ''] = await freeAddresses(1);
    await using cluster = await startCluster({}, [address]);
    await cluster.load(CALLERS.leader, 'insert', { inFlight: 64, length: { operations: FIRST_ROWS } });
    let count = 0;
    const integer = (value: number) => ({ type: 'integer', value: `${value}` });
    const insert = () => {
      const [v, n] = rowValues(++count);
      return { sql: 'INSERT INTO t (v, n) VALUES (?, ?)', args: [{ type: 'text', value: v }, integer(n)] };
    };
    const read = () => ({ sql: 'SELECT * FROM t WHERE id = ?', args: [integer(rowId(++count))] });
    const transaction = () => [{ sql: 'BEGIN' }, ...Array.from({ length: 128 }, insert), { sql: 'COMMIT' }];
    const cases = [
      { name: 'insert', levels: [1, 64], next: () => [insert()] },
      { name: 'read', levels: [1, 64], next: () => [read()] },
      { name: 'transaction of 128 inserts', levels: [1], next: transaction },
    ];
    for (const { name, levels, next } of chosenCases(settings, cases)) {
      for (const inFlight of chosenLevels(settings, levels)) {
        const run = (load: LoadOptions) => runLoad(() => execute(address, next()), load);
        yield await measureLoad(settings, { name: `${name}, ${inFlight} in flight`, inFlight }, run);
      }
    }
  },
};
