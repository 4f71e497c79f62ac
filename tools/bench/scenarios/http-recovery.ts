/** Measures failover after the leader is killed, and the catch-up of an empty learner, over HTTP. */
import type { ConsensusConfig } from 'zlayer-consensus';
import { ONE_SECOND } from '../peers/systems.ts';
import { type Figure, plainFigure } from '../support/figure.ts';
import { HttpCluster, NodeHandle } from '../support/http-cluster.ts';
import { repeat, type Scenario, type ScenarioSettings, timeMs } from '../support/scenario.ts';

const REQUEST_BYTES = 256;

async function* measure({ repeats, isQuick }: ScenarioSettings): AsyncGenerator<Figure, void> {
  yield plainFigure(
    'leader killed, 1-2 s timeout, next write',
    'ms',
    await repeat(repeats, () => killLeader(ONE_SECOND)),
  );
  yield plainFigure('leader killed, default timeout, next write', 'ms', await repeat(repeats, () => killLeader({})));
  const keys = isQuick ? 10_000 : 100_000;
  const label = keys.toLocaleString('en-US');
  const byLog = await repeat(repeats, () => joinByLog(keys));
  yield plainFigure(`new learner, log of ${label} entries`, 'entry/s', byLog);
  const bySnapshot = await repeat(repeats, () => joinBySnapshot(keys));
  yield plainFigure(`new learner, snapshot of ${label} keys`, 'MB/s', bySnapshot);
}

/** Kills the leader, and returns the time until a write that is retried on a follower is acknowledged. */
async function killLeader(config: Partial<ConsensusConfig>): Promise<number> {
  const { nodes, leader, follower } = await HttpCluster.open(3, { config });
  const request = { bytes: REQUEST_BYTES };
  await follower.call('propose-until-done', request);
  const elapsedMs = await timeMs(async () => {
    await leader.kill();
    await follower.call('propose-until-done', request);
  });
  await Promise.all(nodes.slice(1).map((node) => node.stop()));
  return elapsedMs;
}

/** Returns the catch-up speed in entries/s. */
async function joinByLog(entries: number): Promise<number> {
  const cluster = await filled({ snapshotLogsSinceLast: 0 }, entries);
  const elapsedMs = await timeJoin(cluster);
  await cluster.close();
  return (entries / elapsedMs) * 1000;
}

/** Returns the catch-up speed in MB/s. */
async function joinBySnapshot(keys: number): Promise<number> {
  const cluster = await filled({ snapshotLogsSinceLast: 0, maxInSnapshotLogToKeep: 0 }, keys);
  const { sizeBytes } = await cluster.leader.call('snapshot', null);
  const elapsedMs = await timeJoin(cluster);
  await cluster.close();
  return sizeBytes / 1000 / elapsedMs;
}

/** Starts a single-node cluster, and writes `keys` keys once each. */
async function filled(config: Partial<ConsensusConfig>, keys: number): Promise<HttpCluster> {
  const cluster = await HttpCluster.open(1, { config });
  const load = { inFlight: 256, length: { operations: keys } };
  await cluster.leader.call('propose', { bytes: REQUEST_BYTES, keys, load });
  return cluster;
}

/** Adds a learner, and returns the time until it has caught up with the leader. */
async function timeJoin({ leader }: HttpCluster): Promise<number> {
  const learner = await NodeHandle.start(2);
  const { nodeId, address } = learner;
  const elapsedMs = await timeMs(async () => {
    await leader.call('add-learner', { nodeId, address });
    const { appliedIndex } = await leader.call('status', null);
    await learner.call('wait-applied', { index: appliedIndex });
  });
  await learner.stop();
  return elapsedMs;
}

export const httpRecovery: Scenario = {
  name: 'http-recovery',
  title: 'failover after kill -9, and new learners; processes over loopback, in memory; 256 B requests',
  measure,
};
