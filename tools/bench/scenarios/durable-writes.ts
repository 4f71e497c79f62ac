/** Measures writes to three processes over HTTP. Each write is durable on two nodes before it is acknowledged. */
import { join } from 'node:path';
import { batchCount, makeScratch, measureDisk } from '../support/disk.ts';
import { type Figure, loadFigure, plainFigure, summarize } from '../support/figure.ts';
import { HttpCluster } from '../support/http-cluster.ts';
import { HOT_KEYS } from '../support/key-value.ts';
import type { LoadOptions, LoadResult } from '../support/load.ts';
import { deviceBytes } from '../support/machine.ts';
import { chosenLevels, measureLoad, repeat, type Scenario, type ScenarioSettings } from '../support/scenario.ts';

const IN_FLIGHT = [1, 16, 64, 256, 1024];
const SMALL_BYTES = 256;
const LARGE_BYTES = 4096;
/** The throughput target, and the concurrency at which it applies. */
const TARGET_IN_FLIGHT = 256;
const TARGET_PER_SECOND = 30_000;
/** The latency target for a single write: 1 ms or a multiple of the raw disk latency, whichever is higher. */
const TARGET_LATENCY_MS = 1;
const TARGET_DISK_FACTOR = 4;

async function* measure(settings: ScenarioSettings): AsyncGenerator<Figure, void> {
  const disk = await repeat(settings.repeats, () => measureDisk(SMALL_BYTES, settings.isQuick ? 200 : 1500));
  yield loadFigure('the disk alone: append 256 B + fdatasync', disk);
  const diskMs = summarize(disk.map(({ p50Ms }) => p50Ms)).median;
  const scratch = await makeScratch();
  const { directory } = scratch;
  try {
    const cluster = await HttpCluster.open(3, { directory });
    for (const bytes of [SMALL_BYTES, LARGE_BYTES]) {
      for (const inFlight of chosenLevels(settings, IN_FLIGHT)) {
        const figures = await measureWrites({ settings, cluster, directory, bytes, inFlight });
        yield* figures;
        if (bytes === SMALL_BYTES && inFlight === 1) {
          yield singleWriteFigure(figures[0]?.p50Ms ?? [], diskMs);
        }
      }
    }
    await cluster.close();
  } finally {
    await scratch.remove();
  }
}

/** Reports the latency of a single write, with a target that depends on the raw disk latency. */
function singleWriteFigure(p50Ms: readonly number[], diskMs: number): Figure {
  const atMost = Math.max(TARGET_LATENCY_MS, TARGET_DISK_FACTOR * diskMs);
  return plainFigure('  one 256 B write at a time, p50', 'ms', p50Ms, { atMost });
}

interface Writes {
  readonly settings: ScenarioSettings;
  readonly cluster: HttpCluster;
  readonly directory: string;
  readonly bytes: number;
  readonly inFlight: number;
}

/** Measures throughput and the disk cost per entry: syncs on the leader, and bytes written per node. */
async function measureWrites({ settings, cluster, directory, bytes, inFlight }: Writes): Promise<Figure[]> {
  const syncs: number[] = [];
  const written: number[] = [];
  const leaderDirectory = join(directory, 'node-1');
  const run = async (load: LoadOptions): Promise<LoadResult> => {
    const batchesBefore = await batchCount(leaderDirectory);
    const bytesBefore = deviceBytes(leaderDirectory);
    const result = await cluster.load(cluster.leader, 'propose', { bytes, keys: HOT_KEYS, load });
    const bytesAfter = deviceBytes(leaderDirectory);
    syncs.push(((await batchCount(leaderDirectory)) - batchesBefore) / result.operations);
    written.push((bytesAfter - bytesBefore) / cluster.nodes.length / result.operations);
    return result;
  };
  const hasTarget = bytes === SMALL_BYTES && inFlight === TARGET_IN_FLIGHT;
  const target = hasTarget ? { target: { atLeast: TARGET_PER_SECOND } } : {};
  const name = `${bytes} B, ${inFlight} in flight`;
  const throughput = await measureLoad(settings, { name: `propose ${name}`, inFlight, ...target }, run);
  // The first sample is from the warm-up run.
  return [
    throughput,
    plainFigure(`  device syncs per entry, ${name}`, '', syncs.slice(1)),
    plainFigure(`  bytes written per entry, ${name}`, 'B', written.slice(1)),
  ];
}

export const durableWrites: Scenario = {
  name: 'durable-writes',
  title: 'durable proposals; three processes over loopback, all logs on one disk; callers in the leader process',
  measure,
};
