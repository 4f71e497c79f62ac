/** Measures what many watchers cost the cluster, and how soon a change reaches a watcher. */
import { ConsensusClient } from 'zlayer-consensus/client';
import { median } from '../../shared/percentile.ts';
import { makeScratch } from '../support/disk.ts';
import { type Figure, plainFigure } from '../support/figure.ts';
import { HttpCluster } from '../support/http-cluster.ts';
import { type KvRequest, type KvResponse, keyOf } from '../support/key-value.ts';
import type { OfferResult } from '../support/load.ts';
import { alternate, repeat, type Scenario, type ScenarioSettings, timeMs } from '../support/scenario.ts';
import { startWatchers } from '../support/watchers.ts';

const WRITES_PER_SECOND = 1000;
const WATCHERS = 10_000;
const KEYS = 100;
const PLACES = ['no watchers', 'on the leader', 'on 100 clients'] as const;

type Client = ConsensusClient<KvRequest, KvResponse>;

interface Round extends OfferResult {
  /** From the last write until every watcher has the final result, and has ended. */
  readonly lagMs: number;
}

async function* measure({ repeats, isQuick, seconds }: ScenarioSettings): AsyncGenerator<Figure, void> {
  const count = isQuick ? 200 : WATCHERS;
  const load = { perSecond: WRITES_PER_SECOND, durationMs: 1000 * (seconds ?? (isQuick ? 0.2 : 5)) };
  const scratch = await makeScratch();
  try {
    const cluster = await HttpCluster.open(3, { directory: scratch.directory });
    const { leader } = cluster;
    const connect = (): Client => new ConsensusClient({ endpoints: [leader.address] });
    const [first, clients] = [connect(), Array.from({ length: 100 }, connect)];
    const { term } = await leader.call('status', null);
    const rounds = await alternate(PLACES, repeats + 1, async (place): Promise<Round> => {
      await leader.call('start-watchers', { count: place === 'on the leader' ? count : 0, keys: KEYS });
      const endRemote = await startWatchers(clients, place === 'on 100 clients' ? count : 0, KEYS);
      const result = await leader.call('offer', { bytes: 64, keys: KEYS, load, isChanging: true });
      return { ...result, lagMs: await timeMs(() => Promise.all([endRemote(), leader.call('end-watchers', null)])) };
    });
    const ratios = await repeat(repeats, () => measureIdle(first, isQuick ? 5 : 100));
    const elections = (await leader.call('status', null)).term - term;
    await Promise.all([first, ...clients].map((client) => client.close()));
    await cluster.close();

    for (const [index, place] of PLACES.entries()) {
      const select = (field: (round: Round) => number): number[] => rounds[index]?.slice(1).map(field) ?? [];
      const rates = select((round) => round.done / round.seconds);
      yield plainFigure(`${place}: writes`, 'ops/s', rates, { atLeast: 0.97 * WRITES_PER_SECOND });
      yield plainFigure(
        `${place}: p99 of writes`,
        'ms',
        select((round) => round.p99Ms),
      );
      yield plainFigure(
        `${place}: loop pause of the leader`,
        'ms',
        select((round) => round.loopDelayMaxMs),
        { atMost: 100 },
      );
      yield plainFigure(
        `${place}: final result after`,
        'ms',
        select((round) => round.lagMs),
        { atMost: 2000 },
      );
    }
    yield plainFigure('elections', '', [elections], { atMost: 0 });
    yield plainFigure("idle: latency of a client's watcher / of its write", 'x', ratios, { atMost: 3 });
  } finally {
    await scratch.remove();
  }
}

/** Both latencies begin with the write. */
async function measureIdle(client: Client, writes: number): Promise<number> {
  const key = keyOf(0);
  const watch = client.watchQuery(key);
  await watch.next();
  const samples = await repeat(writes, () =>
    Promise.all([timeMs(() => watch.next()), timeMs(() => client.propose({ key, value: crypto.randomUUID() }))]),
  );
  await watch.return?.();
  return median(samples.map(([watchMs]) => watchMs)) / median(samples.map(([, writeMs]) => writeMs));
}

export const watches: Scenario = {
  name: 'watches',
  title: `${WATCHERS} watchers of ${KEYS} keys that get ${WRITES_PER_SECOND} writes/s; three durable processes`,
  measure,
};
