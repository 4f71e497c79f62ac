/** What a leader feels of peers that ask without end, or never finish what they begin. */
import type { Duplex } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import type { LocalIdentity } from 'zlayer-consensus/ports';
import { type Figure, type Floor, plainFigure } from '../support/figure.ts';
import { askWithoutReading, neverFinish, openHostileStream } from '../support/hostile-stream.ts';
import { HttpCluster } from '../support/http-cluster.ts';
import { HOT_KEYS } from '../support/key-value.ts';
import { repeat } from '../support/measure.ts';
import type { OfferResult } from '../support/offer.ts';
import type { Scenario, ScenarioSettings } from '../support/scenario.ts';

const STREAMS = 50;

/** Long enough to notice a leader that is silent. */
const ATTACK_MS = 10_000;

const WRITES_PER_SECOND = 1000;
const SAMPLE_INTERVAL_MS = 50;

const CASES = [
  { name: 'no answer is read', attack: askWithoutReading },
  { name: 'frames of 24 MiB never end', attack: neverFinish },
];

interface Attacked extends OfferResult {
  readonly memoryGrowthBytes: number;
  /** The part of it that is no garbage. */
  readonly liveGrowthBytes: number;
  readonly elections: number;
  /** Of the same node before the attack: what is left of the machine by others. */
  readonly calmDelayMaxMs: number;
}

async function* measure({ repeats, isQuick }: ScenarioSettings): AsyncGenerator<Figure, void> {
  const durationMs = isQuick ? ATTACK_MS / 4 : ATTACK_MS;
  for (const { name, attack } of CASES) {
    const runs = await repeat(repeats, () => underAttack(attack, durationMs));
    const figure = (what: string, unit: string, value: (run: Attacked) => number, floor?: Floor): Figure =>
      plainFigure(`${name}: ${what}`, unit, runs.map(value), floor);
    yield figure('longest event loop delay', 'ms', ({ loopDelayMaxMs }) => loopDelayMaxMs, { atMost: 200 });
    yield figure('the same before it', 'ms', ({ calmDelayMaxMs }) => calmDelayMaxMs);
    yield figure('memory added', 'MiB', ({ memoryGrowthBytes }) => memoryGrowthBytes / 1024 / 1024, { atMost: 100 });
    yield figure('of it in use', 'MiB', ({ liveGrowthBytes }) => liveGrowthBytes / 1024 / 1024);
    yield figure('elections', '', ({ elections }) => elections, { atMost: 0 });
    yield figure('honest writes done', '%', ({ done, refused, failed }) => (100 * done) / (done + refused + failed));
  }
}

async function underAttack(attack: (typeof CASES)[number]['attack'], durationMs: number): Promise<Attacked> {
  const cluster = await HttpCluster.open(3);
  const { leader } = cluster;
  const write = (ms: number): Promise<OfferResult> =>
    leader.call('offer', { bytes: 256, keys: HOT_KEYS, load: { perSecond: WRITES_PER_SECOND, durationMs: ms } });
  // What a node allocates when it begins to work is not the fault of others.
  await write(2000);
  const { loopDelayMaxMs: calmDelayMaxMs } = await write(durationMs / 2);
  const { term, identity, ownMemoryBytes } = await leader.call('status', null);
  const liveBytes = await leader.call('live-bytes', null);
  const writing = write(durationMs);
  const streams = await openStreams(leader.address, identity);
  const signal = AbortSignal.timeout(durationMs);
  const attacks = Promise.all(streams.map((stream) => attack(stream, signal)));
  let memoryMaxBytes = 0;
  while (!signal.aborted) {
    memoryMaxBytes = Math.max(memoryMaxBytes, (await leader.call('status', null)).ownMemoryBytes);
    await sleep(SAMPLE_INTERVAL_MS);
  }
  await attacks;
  const felt = await writing;
  const liveGrowthBytes = (await leader.call('live-bytes', null)) - liveBytes;
  const terms = (await cluster.statuses()).map((status) => status.term);
  for (const stream of streams) {
    stream.destroy();
  }
  await cluster.close();
  return {
    ...felt,
    memoryGrowthBytes: memoryMaxBytes - ownMemoryBytes,
    liveGrowthBytes,
    elections: Math.max(...terms) - term,
    calmDelayMaxMs,
  };
}

/** Each from another sender. */
async function openStreams(address: string, to: LocalIdentity): Promise<readonly Duplex[]> {
  const senders = Array.from({ length: STREAMS }, (_, position) => 1000 + position);
  return await Promise.all(senders.map((from) => openHostileStream(address, to, from)));
}

export const hostileStreams: Scenario = {
  name: 'hostile-streams',
  title: `${STREAMS} streams that ask without reading, or never finish a frame; three processes over loopback, in memory`,
  measure,
};
