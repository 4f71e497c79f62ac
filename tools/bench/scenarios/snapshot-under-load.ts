/** Measures how long writes wait while three nodes build snapshots of a large `Map` whose objects change in place. */
import { makeScratch } from '../support/disk.ts';
import { type Figure, plainFigure, type Target } from '../support/figure.ts';
import { HttpCluster } from '../support/http-cluster.ts';
import type { OfferResult } from '../support/load.ts';
import { repeat, type Scenario, type ScenarioSettings, timeMs } from '../support/scenario.ts';

const WRITES_PER_SECOND = 3000;
const REQUEST_BYTES = 256;

/** The load is offered in rounds of this length until the snapshots are built. */
const ROUND_MS = 2000;

const LONGEST: Target = { atMost: 150 };

interface Run {
  readonly buildMs: number;
  readonly rounds: readonly OfferResult[];
}

async function* measure({ repeats, isQuick }: ScenarioSettings): AsyncGenerator<Figure, void> {
  const objects = isQuick ? 20_000 : 1_000_000;
  const durationMs = isQuick ? 200 : ROUND_MS;
  const scratch = await makeScratch();
  try {
    const config = { snapshotLogsSinceLast: 0, snapshotLogBytesSinceLast: 0 };
    const cluster = await HttpCluster.open(3, { directory: scratch.directory, objects, config });
    const load = { perSecond: WRITES_PER_SECOND, durationMs };
    const offer = (): Promise<OfferResult> =>
      cluster.leader.call('offer', { bytes: REQUEST_BYTES, keys: objects, load });
    await offer();
    const baseline = await repeat(repeats, offer);
    const runs = await repeat(repeats, () => buildUnderLoad(cluster, offer));
    await cluster.close();

    const worst = (select: (round: OfferResult) => number): number[] =>
      runs.map(({ rounds }) => Math.max(...rounds.map(select)));
    const failures = runs.map(({ rounds }) => rounds.reduce((sum, { failed, rejected }) => sum + failed + rejected, 0));
    const buildMs = runs.map((run) => run.buildMs);
    yield plainFigure('no snapshot: longest write', 'ms', baseline.map(longestMs));
    yield plainFigure('snapshot: longest write', 'ms', worst(longestMs), LONGEST);
    yield plainFigure('snapshot: loop pause of the leader', 'ms', worst(loopPauseMs), LONGEST);
    yield plainFigure('snapshot: failed or rejected writes', '', failures, { atMost: 0 });
    yield plainFigure('snapshot: duration', 'ms', buildMs);
  } finally {
    await scratch.remove();
  }
}

/** All nodes build at the same time, as they do at the end of an interval. */
async function buildUnderLoad(cluster: HttpCluster, offer: () => Promise<OfferResult>): Promise<Run> {
  const rounds: OfferResult[] = [];
  let isBuilt = false;
  const write = async (): Promise<void> => {
    while (!isBuilt) {
      rounds.push(await offer());
    }
  };
  const build = (): Promise<unknown> =>
    Promise.all(cluster.nodes.map((node) => node.call('snapshot', null))).finally(() => {
      isBuilt = true;
    });
  const [, buildMs] = await Promise.all([write(), timeMs(build)]);
  return { buildMs, rounds };
}

function longestMs({ quantilesMs, p99Ms }: OfferResult): number {
  return quantilesMs?.at(-1) ?? p99Ms;
}

/** No write starts while the loop is blocked, so `longestMs` alone could miss a pause. */
function loopPauseMs({ loopDelayMaxMs }: OfferResult): number {
  return loopDelayMaxMs;
}

export const snapshotUnderLoad: Scenario = {
  name: 'snapshot-under-load',
  title: `snapshots of a Map of 10^6 objects at ${WRITES_PER_SECOND} writes/s; three durable processes`,
  measure,
};
