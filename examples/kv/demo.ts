/**
 * Three nodes of the key-value example as processes on loopback.
 *
 *   npm run demo                interactive: prints commands to copy and leader changes; Ctrl-C stops it
 *   npm run demo -- --smoke     unattended: exits with 0 if every acknowledged write is found on every node
 *   npm run demo -- --keys N    the number of keys that --smoke writes to disk; default 10000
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
    smoke: { type: 'boolean', default: false },
    memory: { type: 'boolean', default: false },
    keys: { type: 'string', default: '10000' },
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
const interrupted = new AbortController();
process.once('SIGINT', () => interrupted.abort());
process.once('SIGTERM', () => interrupted.abort());

try {
  print(`starting three nodes, ${directory === null ? 'all in memory' : `data in ${directory}`} ...`);
  await cluster.form();
  if (values.smoke) await runSmoke();
  else {
    await printInstructions(cluster, directory, print);
    const restarting = directory === null ? null : restartExited(cluster, print, interrupted.signal);
    await Promise.all([watch(cluster, print, interrupted.signal), restarting]);
    print('stopping ...');
  }
} catch (error) {
  process.stderr.write(`the demo failed: ${String(error)}\n`);
  process.exitCode = 1;
} finally {
  await cluster.stop();
}
// Keep the data after a failure, for inspection, and never delete a directory that the user named.
if (values.smoke && values.data === undefined && directory !== null && process.exitCode === undefined) {
  await rm(directory, { recursive: true });
}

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
  print(differences.length === 0 ? `ok: every acknowledged write is on every node (${seconds} s)` : 'failed');
  if (differences.length > 0) process.exitCode = 1;
}
