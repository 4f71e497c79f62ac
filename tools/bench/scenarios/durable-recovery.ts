/** Restarts from the disk, a purge while writes go on, and memory: what must not grow with the log. */
import { join } from 'node:path';
import { type Figure, plainFigure } from '../support/figure.ts';
import { HttpCluster } from '../support/http-cluster.ts';
import { HOT_KEYS } from '../support/key-value.ts';
import type { LoadResult } from '../support/load.ts';
import { repeat, timeMs } from '../support/measure.ts';
import type { NodeSetup } from '../support/node-commands.ts';
import { NodeHandle } from '../support/node-handle.ts';
import type { Scenario, ScenarioSettings } from '../support/scenario.ts';
import { makeScratch } from '../support/scratch.ts';

const REQUEST_BYTES = 256;
const IN_FLIGHT = 1024;
/** The log is kept whole. */
const KEEP_ALL: NodeSetup = { config: { snapshotLogsSinceLast: 0, snapshotLogBytesSinceLast: 0 } };
const RESTART_FLOOR_MS = 2000;

async function* measure({ repeats, isQuick }: ScenarioSettings): AsyncGenerator<Figure, void> {
  const entries = isQuick ? 20_000 : 1_000_000;
  const of = `log of ${entries.toLocaleString('en-US')} entries`;
  const floor = { atMost: RESTART_FLOOR_MS };
  const fromLog = await restarts(repeats, { entries, keys: HOT_KEYS, bytes: REQUEST_BYTES }, KEEP_ALL);
  yield plainFigure(`${of}, state in memory: restart until it serves`, 'ms', fromLog.restartMs, floor);
  yield plainFigure('  memory of its own after that', 'MB', fromLog.memoryMb);
  const onDisk = { ...KEEP_ALL, isStateOnDisk: true };
  const withState = await restarts(repeats, { entries, keys: HOT_KEYS, bytes: REQUEST_BYTES }, onDisk);
  yield plainFigure(`${of}, state on disk: restart until it serves`, 'ms', withState.restartMs, floor);
  yield plainFigure('  memory of its own after that', 'MB', withState.memoryMb);
  const large = isQuick ? { entries: 1000, keys: 1000, bytes: 4096 } : { entries: 262_144, keys: 262_144, bytes: 4096 };
  const size = isQuick ? '4 MiB' : '1 GiB';
  const fromState = await restarts(repeats, large, { ...onDisk, config: {} });
  yield plainFigure(`${size} of state on disk: restart until it serves`, 'ms', fromState.restartMs, floor);
  yield plainFigure('  memory of its own after that', 'MB', fromState.memoryMb);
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

/** From the start of the node, not of its process, until a linearizable read is answered. */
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
    memoryMb.push((await node.call('status', null)).ownMemoryBytes / 1e6);
    await node.stop();
    return node.startMs + readMs;
  });
  await scratch.remove();
  return { restartMs, memoryMb };
}

/** The worst latencies of writes while so many entries are removed, beside those without. */
async function purge(repeats: number, entries: number): Promise<readonly Figure[]> {
  const scratch = await makeScratch();
  // Nothing is cut before it is said to, and then all at once.
  const config = { snapshotLogsSinceLast: 0, snapshotLogBytesSinceLast: 0, maxInSnapshotLogToKeep: 1_000_000_000 };
  const cluster = await HttpCluster.open(1, { config, directory: scratch.directory });
  const { leader } = cluster;
  const load = { inFlight: 16, length: { durationMs: 1000 } };
  const requests = { bytes: REQUEST_BYTES, keys: HOT_KEYS, load };
  const before: number[] = [];
  const during: number[] = [];
  for (let run = 0; run < repeats; run += 1) {
    // Small groups: many of them have to be removed.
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
  const of = entries.toLocaleString('en-US');
  return [
    plainFigure(`p99.9 of writes, 16 in flight`, 'ms', before),
    plainFigure(`p99.9 of writes while ${of} entries are purged`, 'ms', during),
  ];
}

/** Own memory of a node, and what a write costs, by the length of its log. */
async function memoryByLog(lengths: readonly number[]): Promise<readonly Figure[]> {
  const scratch = await makeScratch();
  const cluster = await HttpCluster.open(1, { ...KEEP_ALL, isStateOnDisk: true, directory: scratch.directory });
  const figures: Figure[] = [];
  let filled = 0;
  for (const length of lengths) {
    const costsUs: number[] = [];
    while (filled < length) {
      // In steps of one size: what measures the load takes memory, too.
      const entries = Math.min(length - filled, 100_000);
      const { cpuUs } = await fill(cluster, { entries, keys: HOT_KEYS, bytes: REQUEST_BYTES });
      costsUs.push(cpuUs / entries);
      filled += entries;
    }
    const { ownMemoryBytes } = await cluster.leader.call('status', null);
    const name = `memory of its own with a log of ${length.toLocaleString('en-US')} entries`;
    figures.push(
      plainFigure(name, 'MB', [ownMemoryBytes / 1e6]),
      plainFigure(`  CPU for a write up to ${length}`, 'us', costsUs),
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
  title: 'restarts, a purge and memory; one node in a process of its own, LMDB, 256 B requests',
  measure,
};
