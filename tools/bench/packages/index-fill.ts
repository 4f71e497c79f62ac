/** Adds a unique index to a large declared table on three durable nodes, under load: `npm run bench -- index-fill`. */
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { program } from 'commander';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { integer } from '../../shared/command.ts';
import { percentile } from '../../shared/percentile.ts';
import { RpcClient } from '../../shared/rpc.ts';
import { formatTable } from '../../shared/table.ts';
import { makeScratch } from '../support/disk.ts';
import type { FillMethods } from './index-fill-member.ts';

const HEAP_MIB = 256;
const WAIT_MAX_MS = 250;
const ROWS_PER_COMMAND = 2000;
const BASELINE_MS = 5000;
const IDS = [1, 2, 3];

const { rows, rate } = program
  .description(`Fills an index in a rolling upgrade, with heaps of ${HEAP_MIB} MiB, while every node writes.`)
  .option('--rows <n>', 'number of rows', integer({ min: ROWS_PER_COMMAND, max: 1e9 }), 2_000_000)
  .option('--rate <n>', 'writes per second, on all nodes together', integer({ min: 3, max: 1e5 }), 600)
  .parse()
  .opts<{ rows: number; rate: number }>();

await using cleanup = new AsyncDisposableStack();
const { directory } = cleanup.adopt(await makeScratch(), (scratch) => scratch.remove());
const peers = await freeAddresses(IDS.length);
const members = new Map<number, RpcClient<FillMethods>>();
const memberOf = (id: number): RpcClient<FillMethods> => members.get(id) ?? assert.fail();
const table = [['', 'seconds', 'writes', 'failed', 'p50 ms', 'p99 ms', 'longest ms', 'heap MiB', 'CPU s']];

async function start(id: number, version: number): Promise<void> {
  await members.get(id)?.call('stop', null);
  const execArgv = ['--conditions=zlayer-source', `--max-old-space-size=${HEAP_MIB}`];
  const env = { ...process.env, NODE_ENV: 'production' };
  const child = fork(new URL('index-fill-member.ts', import.meta.url), { execArgv, env });
  members.set(id, cleanup.use(new RpcClient<FillMethods>(child)));
  await memberOf(id).call('start', { id, peers, directory: join(directory, `${id}`), version });
}

/** Returns the longest wait of a write during `run`, in ms; `Infinity` if a write has failed. Heap and CPU are one node's most. */
async function underLoad(title: string, run: () => Promise<unknown>): Promise<number> {
  const startedMs = performance.now();
  await Promise.all(IDS.map((id) => memberOf(id).call('load', { perSecond: rate / IDS.length, rows })));
  await run();
  const periods = await Promise.all(IDS.map((id) => memberOf(id).call('endLoad', null)));
  const sorted = Float64Array.from(periods.flatMap(({ latenciesMs }) => latenciesMs)).sort();
  const longestMs = sorted.at(-1) ?? 0;
  const heapMib = Math.max(...periods.map(({ heapMaxBytes }) => heapMaxBytes)) / 2 ** 20;
  const seconds = (performance.now() - startedMs) / 1000;
  const failedCount = periods.reduce((sum, period) => sum + period.failedCount, 0);
  const cpuSeconds = Math.max(...periods.map(({ cpuMs }) => cpuMs)) / 1000;
  const latenciesMs = [percentile(sorted, 0.5), percentile(sorted, 0.99), longestMs];
  const figures = [seconds, sorted.length, failedCount, ...latenciesMs, heapMib, cpuSeconds];
  table.push([title, ...figures.map((figure) => figure.toFixed(0))]);
  return failedCount === 0 ? longestMs : Number.POSITIVE_INFINITY;
}

async function untilActivated(): Promise<void> {
  for (let second = 0; ; second += 1) {
    const statuses = await Promise.all(IDS.map((id) => memberOf(id).call('status', null)));
    if (statuses.every(({ version }) => version === 2)) {
      return;
    }
    if (second % 10 === 5) {
      console.log(statuses.find(({ progress }) => progress !== null)?.progress ?? 'waiting for the activation');
    }
    await sleep(1000);
  }
}

await Promise.all(IDS.map((id) => start(id, 1)));
console.log(`inserting ${rows} rows`);
for (let from = 0; from < rows; from += ROWS_PER_COMMAND) {
  await memberOf(1).call('insert', { from, count: Math.min(ROWS_PER_COMMAND, rows - from) });
}
await start(1, 2);
await start(2, 2);
await underLoad('before the fill', () => sleep(BASELINE_MS));
await start(3, 2);
const longestMs = await underLoad('fill and activation', untilActivated);
for (const id of IDS) {
  const [inTable, inIndex] = await memberOf(id).call('count', null);
  assert.ok(inTable === inIndex && Number(inTable) > rows, `node ${id} has ${inTable} rows and ${inIndex} entries`);
}
console.log(formatTable(table));
console.log(`the target of ${WAIT_MAX_MS} ms for the longest write is ${longestMs <= WAIT_MAX_MS ? 'met' : 'missed'}`);
process.exitCode = longestMs <= WAIT_MAX_MS ? 0 : 1;
