/** What a client session costs: the same requests with one and without, in turn, on a node that has nobody to ask. */
import { type Figure, plainFigure } from '../support/figure.ts';
import { requestSource } from '../support/key-value.ts';
import { runLoad } from '../support/load.ts';
import { MemCluster } from '../support/mem-cluster.ts';
import type { Scenario, ScenarioSettings } from '../support/scenario.ts';
import { summarise } from '../support/statistics.ts';

const IN_FLIGHT = 256;
/** Pairs of short runs: what else the machine does changes more slowly. */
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
  const more: number[] = [];
  for (let repeat = 0; repeat <= repeats; repeat += 1) {
    const pairs: (readonly [number, number])[] = [];
    for (let pair = 0; pair < PAIRS; pair += 1) {
      // Neither is always the first.
      const early = pair % 2 === 0 ? await cpuUs(session) : null;
      pairs.push([await cpuUs(node), early ?? (await cpuUs(session))]);
    }
    // Nobody counts the first: code is compiled.
    if (repeat > 0) {
      plain.push(summarise(pairs.map(([without]) => without)).median);
      more.push(summarise(pairs.map(([without, within]) => within - without)).median);
    }
  }
  yield plainFigure('propose 256 B, CPU', 'us', plain);
  yield plainFigure('more in a session, CPU', 'us', more, { atMost: 0.3 });
  await cluster.close();
}

export const sessionWrites: Scenario = {
  name: 'session-writes',
  title: `client sessions; one node in memory, ${IN_FLIGHT} proposals in flight`,
  measure,
};
