/** Costs that must follow the changes of a state rather than its size. `--megabytes` scales them all. Needs Linux. */
import { execFileSync, fork } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { ApiClient } from '../../../packages/etcd/test/support/api-client.ts';
import { Cluster, type Program } from '../../../packages/etcd/test/support/cluster.ts';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { RpcClient } from '../../shared/rpc.ts';
import { makeScratch } from '../support/disk.ts';
import { type Figure, plainFigure, summarize } from '../support/figure.ts';
import type { LoadOptions } from '../support/load.ts';
import {
  chosenCases,
  compareLoads,
  repeat,
  type Scenario,
  type ScenarioSettings,
  timeMs,
} from '../support/scenario.ts';
import type { ScaleMethods } from './scale-process.ts';

const MB = 1e6;
const SECTOR_BYTES = 512;
const CALL_TIMEOUT_MS = 3_600_000;

/** Keys are put in transactions of this many, with several in flight. */
const PUTS_PER_TRANSACTION = 100;
const TRANSACTIONS_IN_FLIGHT = 8;

export const scale: Scenario = {
  name: 'scale',
  title: 'large states: the start of an LMDB node, and three members of zlayer-etcd and of the installed etcd',
  async *measure(settings) {
    const cases = [
      { name: 'start', measure: measureStart },
      { name: 'catch-up', measure: measureCatchUp },
      { name: 'load', measure: measureLoad },
      { name: 'small', measure: measureSmall },
    ];
    for (const { measure } of chosenCases(settings, cases)) {
      yield* measure(settings);
    }
  },
};

/** Returns the factor by which the default sizes are multiplied. */
export function sizeOf({ megabytes, isQuick }: ScenarioSettings): number {
  return (megabytes ?? (isQuick ? 20 : 1000)) / 1000;
}

/** Returns the Node.js flags of a process whose turns `longestTurnMs` can read. `directory` must exist. */
export function turnFlags(directory: string): string[] {
  const url = new URL('../support/report-turns.ts', import.meta.url);
  url.searchParams.set('directory', directory);
  return [...process.execArgv, `--import=${url}`];
}

/** Returns the longest turn of a process's event loop since the last call, in ms of wall time. */
export async function longestTurnMs(directory: string, pid: number): Promise<number> {
  const path = join(directory, `turn-${pid}`);
  rmSync(path, { force: true });
  process.kill(pid, 'SIGUSR2');
  while (!existsSync(path)) {
    // Throws if the process has ended.
    process.kill(pid, 0);
    await sleep(5);
  }
  return Number(readFileSync(path, 'utf8'));
}

/** Starts the process of a single node. Disposing of the result kills it. */
async function startLmdbNode({ directory, address, checkout }: Record<'directory' | 'address' | 'checkout', string>) {
  const execArgv = [...turnFlags(directory), `--import=${new URL('../support/use-checkout.ts', import.meta.url)}`];
  const env = { ...process.env, BENCH_CHECKOUT: resolve(checkout) };
  const child = fork(new URL('scale-process.ts', import.meta.url), { execArgv, env });
  const exit = once(child, 'exit');
  const kill = async (): Promise<void> => {
    child.kill('SIGKILL');
    await exit;
  };
  const rpc = new RpcClient<ScaleMethods>(child);
  try {
    const startMs = await rpc.call('start', { directory: join(directory, 'node'), address }, CALL_TIMEOUT_MS);
    return { rpc, startMs, pid: child.pid ?? Number.NaN, [Symbol.asyncDispose]: kill };
  } catch (error) {
    await kill();
    throw error;
  }
}

/** What a large state needs must not slow a small one down. Compares with `--checkout`, in alternating rounds. */
async function* measureSmall(settings: ScenarioSettings): AsyncGenerator<Figure, void> {
  await using cleanup = new AsyncDisposableStack();
  const nodes: { name: string; rpc: RpcClient<ScaleMethods> }[] = [];
  for (const checkout of new Set(['.', settings.checkout])) {
    const { directory } = cleanup.adopt(await makeScratch(), (scratch) => scratch.remove());
    const [address = ''] = await freeAddresses(1);
    nodes.push({
      name: resolve(checkout),
      rpc: cleanup.use(await startLmdbNode({ directory, address, checkout })).rpc,
    });
  }
  for (const isWrite of [true, false]) {
    const systems = nodes.map(({ name, rpc }) => ({
      name,
      run: (load: LoadOptions) => rpc.call('load', { ...load, isWrite }, CALL_TIMEOUT_MS),
    }));
    yield* await compareLoads(
      settings,
      { name: `small ${isWrite ? 'writes' : 'reads'} in LMDB`, inFlight: 256 },
      systems,
    );
  }
}

async function* measureStart(settings: ScenarioSettings): AsyncGenerator<Figure, void> {
  const { repeats, checkout } = settings;
  const medians: number[] = [];
  for (const bytes of [10 * MB, sizeOf(settings) * 1000 * MB]) {
    await using cleanup = new AsyncDisposableStack();
    const { directory } = cleanup.adopt(await makeScratch(), (scratch) => scratch.remove());
    const [address = ''] = await freeAddresses(1);
    const run = async (work: (rpc: RpcClient<ScaleMethods>) => Promise<unknown>): Promise<readonly number[]> => {
      await using node = await startLmdbNode({ directory, address, checkout });
      await work(node.rpc);
      return [node.startMs, await longestTurnMs(directory, node.pid)];
    };
    await run((rpc) => rpc.call('fill', { bytes }, CALL_TIMEOUT_MS));
    // The first of these starts follows a graceful stop.
    const [, ...runs] = await repeat(repeats + 1, () => run((rpc) => rpc.call('change', null, CALL_TIMEOUT_MS)));
    const name = `start after kill -9, ${bytes / MB} MB`;
    yield plainFigure(name, 'ms', column(runs, 0));
    yield plainFigure(`  longest turn of the ${name}`, 'ms', column(runs, 1));
    medians.push(summarize(column(runs, 0)).median);
  }
  const [small = 0, large = 0] = medians;
  yield plainFigure('start after kill -9, large / small', 'x', [large / small], { atMost: 2 });
}

/** A member is killed, misses all keys, and is restarted. It has caught up when it serves the last revision. */
function measureCatchUp(settings: ScenarioSettings): AsyncGenerator<Figure, void> {
  const keys = Math.ceil((sizeOf(settings) * 1e6) / PUTS_PER_TRANSACTION) * PUTS_PER_TRANSACTION;
  return compareWithEtcd(
    settings,
    { name: `catch-up of ${keys} keys of 100 B`, unit: 's' },
    async (cluster, restart) => {
      const leader = await cluster.leader();
      const member = (leader + 1) % 3;
      await load(cluster.addresses[leader], { keys: PUTS_PER_TRANSACTION, valueBytes: 100 });
      await cluster.endMember(member, 'SIGKILL');
      const revision = await load(cluster.addresses[leader], { keys, valueBytes: 100 });
      await restart();
      const ms = await timeMs(async () => {
        await cluster.startMember(member);
        await untilRevision(cluster.addresses[member], revision);
      });
      return ms / 1000;
    },
  );
}

function measureLoad(settings: ScenarioSettings): AsyncGenerator<Figure, void> {
  const [bytes, valueBytes] = [sizeOf(settings) * 800 * MB, 1000];
  const name = `written per member to load ${bytes / MB} MB in values of ${valueBytes} B`;
  return compareWithEtcd(settings, { name, unit: 'MB' }, async (cluster) => {
    const beforeBytes = deviceBytes();
    const revision = await load(cluster.addresses[await cluster.leader()], { keys: bytes / valueBytes, valueBytes });
    await Promise.all(cluster.addresses.map((address) => untilRevision(address, revision)));
    return (deviceBytes() - beforeBytes) / cluster.addresses.length / MB;
  });
}

/**
 * Returns what all programs have written to the disks so far. A process's own `write_bytes` can be several times too
 * high, because Linux adds a whole folio of the page cache for each block that becomes dirty.
 */
function deviceBytes(): number {
  execFileSync('sync');
  const disks = readdirSync('/sys/block').filter((name) => existsSync(`/sys/block/${name}/device`));
  const sectors = disks.map((name) => Number(readFileSync(`/sys/block/${name}/stat`, 'utf8').trim().split(/\s+/)[6]));
  return SECTOR_BYTES * sectors.reduce((sum, count) => sum + count, 0);
}

/** Runs `measure` on new clusters of both servers in turn. It calls `restart` to discard the turns so far. */
async function* compareWithEtcd(
  { repeats, checkout, hasPeers }: ScenarioSettings,
  { name, unit }: Pick<Figure, 'name' | 'unit'>,
  measure: (cluster: Cluster, restart: () => Promise<unknown>) => Promise<number>,
): AsyncGenerator<Figure, void> {
  const run = async (isOwn: boolean): Promise<readonly number[]> => {
    const { directory } = await makeScratch();
    const own: Program = [
      process.execPath,
      ...turnFlags(directory),
      resolve(checkout, 'packages/etcd/src/cli/main.ts'),
    ];
    const flags = [`--quota-backend-bytes=${8 * 2 ** 30}`];
    const cluster = await Cluster.start(isOwn ? own : ['etcd'], { count: 3, directory, flags });
    const turns = (): Promise<number[]> =>
      Promise.all((isOwn ? cluster.processIds : []).map((pid) => longestTurnMs(directory, pid)));
    try {
      await turns();
      return [await measure(cluster, turns), ...(await turns())];
    } finally {
      await cluster.stop();
    }
  };
  const rounds = await repeat(repeats, async () => ({ own: await run(true), etcd: hasPeers ? await run(false) : [] }));
  const own = rounds.map((round) => round.own);
  yield plainFigure(`${name}: zlayer-etcd`, unit, column(own, 0));
  for (const member of [1, 2, 3]) {
    yield plainFigure(`  longest turn of process ${member}, ${name}`, 'ms', column(own, member));
  }
  if (hasPeers) {
    const etcd = rounds.map(({ etcd: [value = 0] }) => value);
    yield plainFigure(`${name}: etcd`, unit, etcd);
    const ratios = column(own, 0).map((value, round) => value / (etcd[round] ?? 0));
    yield plainFigure(`  zlayer-etcd / etcd, ${name}`, 'x', ratios);
  }
}

/** Puts new keys in scattered order, and returns the last revision. */
async function load(address = '', { keys, valueBytes }: { keys: number; valueBytes: number }): Promise<bigint> {
  const client = new ApiClient(address);
  const value = Buffer.alloc(valueBytes, 'x');
  const keyOf = (number: number): Buffer => Buffer.from(`/keys/${(Math.imul(number, 0x9e37_79b1) >>> 0).toString(16)}`);
  let [next, last] = [0, 0n];
  const work = async (): Promise<void> => {
    while (next < keys) {
      const success = Array.from({ length: PUTS_PER_TRANSACTION }, () => ({
        requestPut: { key: keyOf(next++), value },
      }));
      const response = await client.call('KV.Txn', { success });
      const revision = revisionOf(response);
      if (revision === undefined) {
        throw new Error(`a transaction failed: ${JSON.stringify(response)}`);
      }
      last = revision > last ? revision : last;
    }
  };
  await Promise.all(Array.from({ length: TRANSACTIONS_IN_FLIGHT }, work)).finally(() => client.close());
  return last;
}

async function untilRevision(address: string | undefined, revision: bigint): Promise<void> {
  const client = new ApiClient(address ?? '');
  const request = { key: Buffer.from('none'), serializable: true };
  const endMs = performance.now() + CALL_TIMEOUT_MS;
  try {
    while ((revisionOf(await client.call('KV.Range', request)) ?? 0n) < revision) {
      if (performance.now() > endMs) {
        throw new Error(`the member at ${address} did not reach revision ${revision}`);
      }
      await sleep(20);
    }
  } finally {
    client.close();
  }
}

function revisionOf({ header }: { readonly header?: { readonly revision: bigint } }): bigint | undefined {
  return header?.revision;
}

function column(rows: readonly (readonly number[])[], at: number): number[] {
  return rows.map((row) => row[at] ?? Number.NaN);
}
