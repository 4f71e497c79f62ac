/**
 * Measures the CPU cost of metrics per proposal. Metrics cannot be disabled, and cost less than the noise between runs.
 * The scenario therefore captures all observations made under load, and replays them in isolation with one clock read
 * each.
 */
import { type Figure, plainFigure } from '../support/figure.ts';
import { requestSource } from '../support/key-value.ts';
import { runLoad } from '../support/load.ts';
import { MemCluster } from '../support/mem-cluster.ts';
import type { Scenario, ScenarioSettings } from '../support/scenario.ts';

const IN_FLIGHT = 256;
const ROUNDS = 100;

async function* measure({ repeats }: ScenarioSettings): AsyncGenerator<Figure, void> {
  const cluster = await MemCluster.open({ size: 1, config: { maxQueueDelayMs: 10_000 } });
  const { node } = cluster.leader();
  const { registry: observer, env } = node.raft.runtime;
  const { clock } = env;
  const nextRequest = requestSource(256);
  const measured: { readonly name: string; readonly ms: number }[] = [];
  const stopListening = observer.listen((name, ms) => measured.push({ name, ms }));
  const load = { inFlight: IN_FLIGHT, length: { operations: 10_000 } };
  const { operations } = await runLoad(() => node.propose(nextRequest()), load);
  stopListening();
  await cluster.close();
  const cpuUs = (): number => {
    const before = process.cpuUsage();
    for (let round = 0; round < ROUNDS; round += 1) {
      for (const { name, ms } of measured) {
        clock.nowMs();
        observer.record(name, ms);
      }
    }
    const { user, system } = process.cpuUsage(before);
    return (user + system) / ROUNDS / operations;
  };
  // The first run warms up the JIT compiler.
  cpuUs();
  yield plainFigure('metrics CPU per proposal', 'us', Array.from({ length: repeats }, cpuUs), { atMost: 0.1 });
}

export const metricsCost: Scenario = {
  name: 'metrics-cost',
  title: `metrics; one node in memory, ${IN_FLIGHT} proposals in flight`,
  measure,
};
