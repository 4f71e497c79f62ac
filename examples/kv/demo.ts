/**
 * Three nodes of the key-value example as processes on loopback. The demo writes while it kills nodes, and fails unless
 * every acknowledged write is then on every node.
 */
import { mkdir, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { program } from 'commander';
import { DemoCluster } from './demo/cluster.ts';
import { memorySmoke } from './demo/memory-smoke.ts';
import { smoke } from './demo/smoke.ts';
import { keepWriting, printInstructions, restartExited, watch } from './demo/watch.ts';

const values = program
  .name('npm run demo --')
  .description('Writes to three local nodes while it kills them, and checks that no acknowledged write is lost.')
  .option('--stay', 'keep the nodes running until Ctrl-C, as on a terminal', process.stdout.isTTY === true)
  .option('--keys <n>', 'the number of keys to write to disk', '2000')
  .option('--data <directory>', 'store the data there, and continue with existing data')
  .option('--memory', 'keep everything in memory; killed nodes are not restarted', false)
  .addHelpText('after', '\nOther demos, each with its own --help: npm run demo -- sqlite, groups, orchestrator or etcd')
  .showSuggestionAfterError(false)
  .parse()
  .opts<{ stay: boolean; keys: string; data?: string; memory: boolean }>();
const keys = Number(values.keys);
if (!Number.isSafeInteger(keys) || keys < 1) {
  program.error(`error: --keys must be a positive integer, got ${values.keys}`);
}
const print = (line: string): void => {
  process.stdout.write(`${line}\n`);
};

const directory = values.memory ? null : await makeDirectory(values.data);
const cluster = new DemoCluster({ directory });

try {
  print(`starting three nodes, ${directory === null ? 'all in memory' : `data in ${directory}`} ...`);
  const isNew = await cluster.form();
  // The leader is killed first, and in memory it does not come back. The last follower shows the failover.
  const leader = await cluster.leader();
  const observer = cluster.nodes.findLast(({ id }) => id !== leader.id) ?? leader;
  print(`dashboard of node ${observer.id}: ${observer.client.url}/raft/ui`);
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
  await Promise.all([watch(cluster, print, interrupted.signal), keepWriting(cluster, interrupted.signal), restarting]);
  print('stopping ...');
}
