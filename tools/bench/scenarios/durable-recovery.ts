/** Measures costs that should not grow with the log: restart time, write latency during a purge, and memory. */
import { join } from 'node:path';
import { makeScratch } from '../support/disk.ts';
import { type Figure, plainFigure } from '../support/figure.ts';
import { HttpCluster, NodeHandle } from '../support/http-cluster.ts';
import { HOT_KEYS } from '../support/key-value.ts';
import type { LoadResult } from '../support/load.ts';
import type { NodeSetup } from '../support/node-methods.ts';
import { repeat, type Scenario, type ScenarioSettings, timeMs } from '../support/scenario.ts';

const REQUEST_BYTES = 256;
const IN_FLIGHT = 1024;
/** Disables automatic snapshots, so that the whole log is retained. */
const RETAIN_LOG: NodeSetup = { config: { snapshotLogsSinceLast: 0, snapshotLogBytesSinceLast: 0 } };
const RESTART_TARGET_MS = 2000;

async function* measure({ repeats, isQuick }: ScenarioSettings): AsyncGenerator<Figure, void> {
  const entries = isQuick ? 20_000 : 1_000_000;
  const label = `log of ${entries.toLocaleString('en-US')} entries`;
  const target = { atMost: RESTART_TARGET_MS };
  const fromLog = await restarts(repeats, { entries, keys: HOT_KEYS, bytes: REQUEST_BYTES }, RETAIN_LOG);
  yield plainFigure(`${label}, state in memory: restart`, 'ms', fromLog.restartMs, target);
  yield plainFigure('  memory after restart', 'MB', fromLog.memoryMb);
  const onDisk = { ...RETAIN_LOG, isStateOnDisk: true };
  const withState = await restarts(repeats, { entries, keys: HOT_KEYS, bytes: REQUEST_BYTES }, onDisk);
  yield plainFigure(`${label}, state on disk: restart`, 'ms', withState.restartMs, target);
  yield plainFigure('  memory after restart', 'MB', withState.memoryMb);
  const large = isQuick ? { entries: 1000, keys: 1000, bytes: 4096 } : { entries: 262_144, keys: 262_144, bytes: 4096 };
  const size = isQuick ? '4 MiB' : '1 GiB';
  const fromState = await restarts(repeats, large, { ...onDisk, config: {} });
  yield plainFigure(`${size} of state on disk: restart`, 'ms', fromState.restartMs, target);
  yield plainFigure('  memory after restart', 'MB', fromState.memoryMb);
  yield* await purge(repeats, isQuick ? 5000 : 100_000);
  yield* await memoryByLog(isQuick ? [1000, 10_000] : [500_000, 1_000_000, 5_000_000, 10_000_000]);
}

interface Content {
  readonly entries: number;
  readonly keys: number;
  readonly bytes: number;
}

interface Restarts {
  readonly restartMs: readonly number[];
  readonly memoryMb: readonly number[];
}

/** Measures the time from starting the node, excluding its process, until a linearizable read completes. */
async function restarts(repeats: number, content: Content, setup: NodeSetup): Promise<Restarts> {
  const scratch = await makeScratch();
  const cluster = await HttpCluster.open(1, { ...setup, directory: scratch.directory });
  await fill(cluster, content);
  const { port } = new URL(`http://${cluster.leader.address}`);
  await cluster.leader.kill();
  const again = { ...setup, directory: join(scratch.directory, 'node-1'), port: Number(port) };
  const memoryMb: number[] = [];
  const restartMs = await repeat(repeats, async () => {
    const node = await NodeHandle.start(1, again);
    const readMs = await timeMs(() => node.call('read', { keys: 1, load: { inFlight: 1, length: { operations: 1 } } }));
    memoryMb.push((await node.call('status', null)).anonymousMemoryBytes / 1e6);
    await node.stop();
    return node.startMs + readMs;
  });
  await scratch.remove();
  return { restartMs, memoryMb };
}

/** Measures the p99.9 write latency before and during a purge of `entries` entries. */
async function purge(repeats: number, entries: number): Promise<readonly Figure[]> {
  const scratch = await makeScratch();
  // Disable automatic purges, so that the explicit purge removes everything at once.
  const config = { snapshotLogsSinceLast: 0, snapshotLogBytesSinceLast: 0, maxInSnapshotLogToKeep: 1_000_000_000 };
  const cluster = await HttpCluster.open(1, { config, directory: scratch.directory });
  const { leader } = cluster;
  const load = { inFlight: 16, length: { durationMs: 1000 } };
  const requests = { bytes: REQUEST_BYTES, keys: HOT_KEYS, load };
  const before: number[] = [];
  const during: number[] = [];
  for (let run = 0; run < repeats; run += 1) {
    // Low concurrency produces small batches, so the purge has many batches to remove.
    await leader.call('propose', { ...requests, load: { inFlight: 16, length: { operations: entries } } });
    before.push((await leader.call('propose', requests)).p999Ms ?? Number.NaN);
    const { appliedIndex } = await leader.call('status', null);
    await leader.call('snapshot', null);
    const [writes] = await Promise.all([
      leader.call('propose', requests),
      leader.call('purge', { index: appliedIndex }),
    ]);
    during.push(writes.p999Ms ?? Number.NaN);
  }
  await cluster.close();
  await scratch.remove();
  const label = entries.toLocaleString('en-US');
  return [
    plainFigure(`p99.9 of writes, 16 in flight`, 'ms', before),
    plainFigure(`p99.9 of writes while ${label} entries are purged`, 'ms', during),
  ];
}

/** Measures a node's memory and its CPU time per write at each log length. */
async function memoryByLog(lengths: readonly number[]): Promise<readonly Figure[]> {
  const scratch = await makeScratch();
  const cluster = await HttpCluster.open(1, { ...RETAIN_LOG, isStateOnDisk: true, directory: scratch.directory });
  const figures: Figure[] = [];
  let filled = 0;
  for (const length of lengths) {
    const costsUs: number[] = [];
    while (filled < length) {
      // Use steps of a fixed size, because the load generator's own memory grows with the number of operations.
      const entries = Math.min(length - filled, 100_000);
      const { cpuUs } = await fill(cluster, { entries, keys: HOT_KEYS, bytes: REQUEST_BYTES });
      costsUs.push(cpuUs / entries);
      filled += entries;
    }
    const { anonymousMemoryBytes } = await cluster.leader.call('status', null);
    const name = `memory with a log of ${length.toLocaleString('en-US')} entries`;
    figures.push(
      plainFigure(name, 'MB', [anonymousMemoryBytes / 1e6]),
      plainFigure(`  CPU per write, up to entry ${length}`, 'us', costsUs),
    );
  }
  await cluster.close();
  await scratch.remove();
  return figures;
}

async function fill({ leader }: HttpCluster, { entries, keys, bytes }: Content): Promise<LoadResult> {
  const load = { inFlight: IN_FLIGHT, length: { operations: entries } };
  return await leader.call('propose', { bytes, keys, load });
}

export const durableRecovery: Scenario = {
  name: 'durable-recovery',
  title: 'restart time, purge latency and memory; one node in its own process, LMDB, 256 B requests',
  measure,
};
