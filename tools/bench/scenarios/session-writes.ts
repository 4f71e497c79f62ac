/** Measures the CPU cost of a client session, by alternating writes with and without one on a single node. */
import { type Figure, plainFigure, summarize } from '../support/figure.ts';
import { requestSource } from '../support/key-value.ts';
import { runLoad } from '../support/load.ts';
import { MemCluster } from '../support/mem-cluster.ts';
import type { Scenario, ScenarioSettings } from '../support/scenario.ts';

const IN_FLIGHT = 256;
/** Many pairs of short runs, so that background load affects both runs of a pair equally. */
const PAIRS = 100;

async function* measure({ repeats, isQuick }: ScenarioSettings): AsyncGenerator<Figure, void> {
  const cluster = await MemCluster.open({ size: 1, config: { maxQueueDelayMs: 10_000 } });
  const { node } = cluster.leader();
  const session = node.session();
  const nextRequest = requestSource(256);
  const length = { operations: isQuick ? 512 : 2048 };
  const cpuUs = async (through: Pick<typeof session, 'propose'>): Promise<number> => {
    const load = await runLoad(() => through.propose(nextRequest()), { inFlight: IN_FLIGHT, length });
    return load.cpuUs / load.operations;
  };
  const plain: number[] = [];
  const extra: number[] = [];
  for (let repeat = 0; repeat <= repeats; repeat += 1) {
    const pairs: (readonly [number, number])[] = [];
    for (let pair = 0; pair < PAIRS; pair += 1) {
      // Alternate the order within a pair.
      const early = pair % 2 === 0 ? await cpuUs(session) : null;
      pairs.push([await cpuUs(node), early ?? (await cpuUs(session))]);
    }
    // The first repeat warms up the JIT compiler.
    if (repeat > 0) {
      plain.push(summarize(pairs.map(([without]) => without)).median);
      extra.push(summarize(pairs.map(([without, within]) => within - without)).median);
    }
  }
  yield plainFigure('propose 256 B, CPU', 'us', plain);
  yield plainFigure('extra CPU with a session', 'us', extra, { atMost: 0.3 });
  await cluster.close();
}

export const sessionWrites: Scenario = {
  name: 'session-writes',
  title: `client sessions; one node in memory, ${IN_FLIGHT} proposals in flight`,
  measure,
};
