/**
 * Three nodes of the key-value example as processes on loopback. The demo writes while it kills nodes, and fails unless
 * every acknowledged write is then on every node.
 *
 *   npm run demo                on a terminal, the nodes keep running afterwards; Ctrl-C stops them
 *   npm run demo -- --stay      keeps them running without a terminal too
 *   npm run demo -- --keys N    the number of keys to write to disk; default 2000
 *   npm run demo -- --data DIR  stores the data in DIR, and continues with existing data
 *   npm run demo -- --memory    keeps everything in memory; killed nodes are not restarted
 */
import { mkdir, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { DemoCluster } from './demo/cluster.ts';
import { memorySmoke } from './demo/memory-smoke.ts';
import { smoke } from './demo/smoke.ts';
import { printInstructions, restartExited, watch } from './demo/watch.ts';

const { values } = parseArgs({
  options: {
    stay: { type: 'boolean', default: process.stdout.isTTY === true },
    memory: { type: 'boolean', default: false },
    keys: { type: 'string', default: '2000' },
    data: { type: 'string' },
  },
});
const keys = Number(values.keys);
if (!Number.isSafeInteger(keys) || keys < 1)
  throw new RangeError(`--keys must be a positive integer, got ${values.keys}`);
const print = (line: string): void => {
  process.stdout.write(`${line}\n`);
};

const directory = values.memory ? null : await makeDirectory(values.data);
const cluster = new DemoCluster({ directory });

try {
  print(`starting three nodes, ${directory === null ? 'all in memory' : `data in ${directory}`} ...`);
  const isNew = await cluster.form();
  print(`dashboard: ${(await cluster.leader()).client.url}/raft/ui`);
  if (isNew) await runSmoke();
  if (values.stay) await runUntilInterrupted();
} catch (error) {
  process.stderr.write(`the demo failed: ${String(error)}\n`);
  process.exitCode = 1;
} finally {
  await cluster.stop();
}
// After a failure, the writers may still be waiting, and the data is kept for inspection.
if (process.exitCode !== undefined) process.exit();
if (!values.stay && values.data === undefined && directory !== null) await rm(directory, { recursive: true });

async function makeDirectory(wanted: string | undefined): Promise<string> {
  if (wanted === undefined) return await mkdtemp(join(tmpdir(), 'zlayer-demo-'));
  await mkdir(wanted, { recursive: true });
  return resolve(wanted);
}

async function runSmoke(): Promise<void> {
  const startedMs = performance.now();
  const differences = await (values.memory ? memorySmoke(cluster, print) : smoke(cluster, print, keys));
  for (const difference of differences) print(`DIFFERS  ${difference}`);
  const seconds = ((performance.now() - startedMs) / 1000).toFixed(1);
  if (differences.length > 0) throw new Error('the nodes differ from the acknowledged writes');
  print(`ok: every acknowledged write is on every node (${seconds} s)`);
}

async function runUntilInterrupted(): Promise<void> {
  const interrupted = new AbortController();
  process.once('SIGINT', () => interrupted.abort());
  process.once('SIGTERM', () => interrupted.abort());
  await printInstructions(cluster, directory, print);
  const restarting = directory === null ? null : restartExited(cluster, print, interrupted.signal);
  await Promise.all([watch(cluster, print, interrupted.signal), restarting]);
  print('stopping ...');
}
