/** Measures how long writes are unavailable after a leader failure or a leadership transfer. */
import type { ConsensusConfig } from 'zlayer-consensus';
import { type Figure, plainFigure } from '../support/figure.ts';
import { proposeUntilDone, requestSource } from '../support/key-value.ts';
import { MemCluster } from '../support/mem-cluster.ts';
import { repeat, type Scenario, type ScenarioSettings, timeMs } from '../support/scenario.ts';

/** Timeouts for fast failover within one data center. */
const FAST: Partial<ConsensusConfig> = {
  heartbeatIntervalMs: 50,
  electionTimeoutMinMs: 150,
  electionTimeoutMaxMs: 300,
};

/** Election timeouts are random, so the median needs more samples than usual. */
const REPEATS_FACTOR = 3;

async function* measure(settings: ScenarioSettings): AsyncGenerator<Figure, void> {
  const repeats = settings.repeats * REPEATS_FACTOR;
  const configs: readonly (readonly [name: string, config: Partial<ConsensusConfig>])[] = [
    ['150-300 ms', FAST],
    ['default', {}],
  ];
  for (const [name, config] of configs) {
    const cluster = await MemCluster.open({ size: 3, config });
    yield plainFigure(`leader isolated, ${name} timeout`, 'ms', await repeat(repeats, () => isolateLeader(cluster)));
    yield plainFigure(
      `leadership transfer, ${name} timeout`,
      'ms',
      await repeat(repeats, () => transferLeadership(cluster)),
    );
    await cluster.close();
  }
}

/** Isolates the leader, and returns the time until the other two nodes commit a write. */
async function isolateLeader(cluster: MemCluster): Promise<number> {
  const { node: lost } = cluster.leader();
  const { node: survivor } = cluster.follower();
  const nextRequest = requestSource(256);
  const elapsedMs = await timeMs(async () => {
    cluster.hub.isolate(lost.address);
    await proposeUntilDone(survivor, nextRequest);
  });
  cluster.hub.heal();
  await waitUntilStable(cluster);
  return elapsedMs;
}

/** Transfers leadership, and returns the time until a write through the old leader is acknowledged. */
async function transferLeadership(cluster: MemCluster): Promise<number> {
  const { node } = cluster.leader();
  const nextRequest = requestSource(256);
  const elapsedMs = await timeMs(async () => {
    await node.transferLeadership();
    await proposeUntilDone(node, nextRequest);
  });
  await waitUntilStable(cluster);
  return elapsedMs;
}

/** Waits until the cluster has a leader and all nodes have caught up with it. */
async function waitUntilStable(cluster: MemCluster): Promise<void> {
  const follower = cluster.follower().node;
  await proposeUntilDone(follower, requestSource(256));
  const { index } = cluster.leader().node.metrics().lastApplied;
  for (const { node } of cluster.members) {
    await node.wait().appliedIndexAtLeast(index);
  }
}

export const failover: Scenario = {
  name: 'failover',
  title: 'time until the next acknowledged write; three nodes in one process',
  measure,
};
