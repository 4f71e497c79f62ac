/** Checks that memory use and the cost per write do not grow with the log, apart from the retained entries. */
import type { ConsensusConfig } from 'zlayer-consensus';
import { type Figure, loadFigure, plainFigure, type Target } from '../support/figure.ts';
import { requestSource } from '../support/key-value.ts';
import { type LoadResult, runLoad } from '../support/load.ts';
import { liveBytes } from '../support/machine.ts';
import { MemCluster } from '../support/mem-cluster.ts';
import { repeat, type Scenario, type ScenarioSettings } from '../support/scenario.ts';

const REQUEST_BYTES = 256;
const IN_FLIGHT = 256;

/** In MB, over 230 MB of requests. This is above the noise, but far below what a leak would cause. */
const FLAT: Target = { atMost: 4 };

/** The results of the writes that bring the log to `entries` entries. */
interface Stage {
  readonly entries: number;
  readonly load: LoadResult;
  /** At the end of the stage. */
  readonly liveBytes: number;
}

async function* measure(settings: ScenarioSettings): AsyncGenerator<Figure, void> {
  const stages = settings.isQuick ? [10_000, 30_000, 100_000] : [10_000, 100_000, 1_000_000];
  await grow(3, {}, [stages[0] ?? 0]);
  const compacted = await repeat(settings.repeats, () => grow(3, {}, stages));
  yield* stageFigures('compacted', compacted);
  yield* stages.map((entries, stage) => {
    const megabytes = compacted.flatMap((run) => (run[stage]?.liveBytes ?? 0) / 1e6);
    return plainFigure(`memory after ${entries.toLocaleString('en-US')} entries, compacted`, 'MB', megabytes);
  });
  yield plainFigure('memory growth in the last stage, compacted', 'MB', compacted.map(growth), FLAT);
  const retained = await repeat(settings.repeats, () => grow(3, { snapshotLogsSinceLast: 0 }, stages));
  yield* stageFigures('not compacted', retained);
  const alone = await repeat(settings.repeats, () => grow(1, { snapshotLogsSinceLast: 0 }, stages));
  const retainedEntries = (stages.at(-1) ?? 0) - (stages.at(-2) ?? 0);
  const perEntry = alone.map((run) => (growth(run) * 1e6) / retainedEntries);
  yield plainFigure('memory per retained entry, one node', 'B', perEntry);
}

/** Fills a new cluster in stages, and measures each stage. */
async function grow(
  size: number,
  config: Partial<ConsensusConfig>,
  stages: readonly number[],
): Promise<readonly Stage[]> {
  const cluster = await MemCluster.open({ size, config });
  const { node } = cluster.leader();
  const nextRequest = requestSource(REQUEST_BYTES);
  const results: Stage[] = [];
  let done = 0;
  for (const entries of stages) {
    const length = { operations: entries - done };
    const load = await runLoad(() => node.propose(nextRequest()), { inFlight: IN_FLIGHT, length });
    done = entries;
    results.push({ entries, load, liveBytes: await liveBytes() });
  }
  await cluster.close();
  return results;
}

/** Reports the throughput of each stage, which should not depend on the number of earlier writes. */
function stageFigures(kind: string, runs: readonly (readonly Stage[])[]): Figure[] {
  return (runs[0] ?? []).map(({ entries }, stage) => {
    const loads = runs.flatMap((run) => run[stage]?.load ?? []);
    return loadFigure(`propose up to entry ${entries.toLocaleString('en-US')}, ${kind}`, loads);
  });
}

/** Returns the memory growth during the last stage, in MB. The earlier stages serve as warm-up. */
function growth(stages: readonly Stage[]): number {
  const [from, to] = stages.slice(-2);
  if (from === undefined || to === undefined) {
    throw new RangeError('measuring growth requires at least two stages');
  }
  return (to.liveBytes - from.liveBytes) / 1e6;
}

export const memoryGrowth: Scenario = {
  name: 'memory-growth',
  title: `cost and memory as the log grows; 256 B, ${IN_FLIGHT} in flight, nodes and callers in one process`,
  measure,
};
