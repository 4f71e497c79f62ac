/** Counts the heap bytes, full garbage collections and CPU time that writes cost the leader and a follower. */
import type { Allocations } from '../support/allocations.ts';
import { makeScratch } from '../support/disk.ts';
import { type Figure, plainFigure } from '../support/figure.ts';
import { HttpCluster } from '../support/http-cluster.ts';
import { HOT_KEYS } from '../support/key-value.ts';
import { chosenLevels, repeat, type Scenario, type ScenarioSettings } from '../support/scenario.ts';

/** The number of writes of one run, by concurrency. It is fixed, so that the counts do not depend on the speed. */
const WRITES = new Map([
  [1, 4000],
  [256, 300_000],
]);

async function* measure(settings: ScenarioSettings): AsyncGenerator<Figure, void> {
  const scratch = await makeScratch();
  try {
    // A busy machine must not end the run with a rejected write or an election.
    const config = { maxQueueDelayMs: 60_000, electionTimeoutMinMs: 10_000, electionTimeoutMaxMs: 20_000 };
    const cluster = await HttpCluster.open(3, { directory: scratch.directory, config });
    for (const inFlight of chosenLevels(settings, [...WRITES.keys()])) {
      const writes = (WRITES.get(inFlight) ?? 0) / (settings.isQuick ? 20 : 1);
      await countWrites(cluster, inFlight, writes);
      const runs = await repeat(settings.repeats, () => countWrites(cluster, inFlight, writes));
      for (const role of ['leader', 'follower'] as const) {
        const name = `256 B, ${inFlight} in flight, ${role}`;
        const perWrite = (key: keyof Allocations): number[] => runs.map((run) => run[role][key] / writes);
        const collections = perWrite('fullCollections').map((count) => count * 1e6);
        yield plainFigure(`${name}: heap`, 'B/write', perWrite('heapBytes'));
        yield plainFigure(`${name}: CPU`, 'us/write', perWrite('cpuUs'));
        yield plainFigure(`${name}: full collections`, 'per 10^6', collections);
      }
    }
    await cluster.close();
  } finally {
    await scratch.remove();
  }
}

async function countWrites(
  cluster: HttpCluster,
  inFlight: number,
  operations: number,
): Promise<Record<'leader' | 'follower', Allocations>> {
  const { leader, follower } = cluster;
  await Promise.all([leader, follower].map((node) => node.call('allocations', null)));
  await cluster.load(leader, 'propose', { bytes: 256, keys: HOT_KEYS, load: { inFlight, length: { operations } } });
  return { leader: await leader.call('allocations', null), follower: await follower.call('allocations', null) };
}

export const writeCost: Scenario = {
  name: 'write-cost',
  title: 'the cost of a write; three durable processes; the leader also runs the callers',
  measure,
};
