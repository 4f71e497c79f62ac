/**
 * Benchmarks locks, watches, leases and startup. Pass their names to select some of them. Lock times are reported
 * relative to interleaved puts, so that a busy machine affects both equally.
 *
 * `node --conditions=zlayer-source packages/coordination/bench/main.ts watches`
 */

import { setTimeout } from 'node:timers/promises';
import { Argument, program } from 'commander';
import type { Coordination, Lease } from 'zlayer-coordination';
import { openCluster } from './cluster.ts';
import { cpuShare, heapMiB, ms, percentile, print, timeMs } from './figures.ts';
import { measureStart } from './start.ts';

const ROUNDS = 3000;
const CONTENDERS = [100, 1000];
const WATCHES = 1000;
const SECONDS = 20;
/** The default number of retained revisions, so that compactions and snapshots are part of the measurement. */
const HISTORY = 10_000;
/** A node rejects requests that would queue for too long. */
const PUTS_IN_FLIGHT_MAX = 200;
const LEASES = 10_000;
const LEASE_MS = 60_000;

async function measureLocks(name: string, keys: Coordination): Promise<void> {
  const [puts, waits, locks, inARow]: [number[], number[], number[], number[]] = [[], [], [], []];
  for (let round = 0; round < ROUNDS; round += 1) {
    puts.push(await timeMs(() => keys.put('a', 'value')));
    const startMs = performance.now();
    await keys.lock('free', {}, () => waits.push(performance.now() - startMs));
    locks.push(performance.now() - startMs);
    inARow.push(await timeMs(() => keys.lock('free', {}, () => null)));
    // An unmeasured put absorbs the release of the lock.
    await keys.put('a', 'value');
  }
  const put = percentile(puts, 0.5);
  const inPuts = (durationsMs: readonly number[]): string => `${(percentile(durationsMs, 0.5) / put).toFixed(2)} puts`;
  print(`a put, ${name}`, ms(put), '');
  print('until a free lock is held', inPuts(waits), '');
  print('the whole call', inPuts(locks), '< 2');
  print('the next call, while the release is in flight', inPuts(inARow), '');
}

async function measureHandover(keys: Coordination, contenders: number): Promise<void> {
  const [puts, handovers]: [number[], number[]] = [[], []];
  let releasedMs = 0;
  const contend = async (): Promise<void> => {
    for (let round = 0; round < ROUNDS / contenders; round += 1) {
      await keys.lock('wanted', {}, async () => {
        if (releasedMs > 0) {
          handovers.push(performance.now() - releasedMs);
        }
        puts.push(await timeMs(() => keys.put('a', 'value')));
        releasedMs = performance.now();
      });
    }
  };
  await Promise.all(Array.from({ length: contenders }, contend));
  const ratio = percentile(handovers, 0.5) / percentile(puts, 0.5);
  print(`lock handover, ${contenders} contenders`, `${ratio.toFixed(2)} puts`, '< 3');
}

async function makeHistory(keys: Coordination): Promise<void> {
  const write = async (): Promise<void> => {
    for (let round = 0; round < HISTORY / PUTS_IN_FLIGHT_MAX; round += 1) {
      await keys.put('a', 'value');
    }
  };
  await Promise.all(Array.from({ length: PUTS_IN_FLIGHT_MAX }, write));
}

interface WatchLoad {
  readonly keyOf: (watcher: number) => string;
  /** The number of events that one put causes across all watches. */
  readonly eventsPerPut: number;
  readonly putsPerSecond: number;
}

async function measureWatches(name: string, keys: Coordination, load: WatchLoad): Promise<void> {
  // The first run is a warm-up for the compiler and the buffers.
  const before = await runWatches(keys, load, SECONDS / 2);
  const since = { cpu: process.cpuUsage(), startMs: performance.now() };
  const { delays, puts, heap } = await runWatches(keys, load, SECONDS);
  const shown = `p99 ${percentile(delays, 0.99).toFixed(0)} ms, put ${percentile(puts, 0.99).toFixed(0)} ms`;
  const cores = `${cpuShare(since).toFixed(2)} cores`;
  print(`${WATCHES} watches of ${name}, ${load.putsPerSecond} puts/s`, shown, `< 50 ms   (${cores})`);
  print(`the heap, with watches that ran ${SECONDS / 2} s and ${SECONDS} s`, `${before.heap} and ${heap} MiB`, 'flat');
}

interface WatchDelays {
  /** The time from a put's scheduled start to its delivery, for each watch, in ms. */
  readonly delays: Float64Array;
  /** The time from a put's scheduled start until it resolved, in ms. */
  readonly puts: Float64Array;
  /** The heap size in MiB while the watches are open. The typed arrays above are not on the heap. */
  readonly heap: number;
}

async function runWatches(keys: Coordination, load: WatchLoad, seconds: number): Promise<WatchDelays> {
  const { keyOf, eventsPerPut, putsPerSecond } = load;
  const putCount = putsPerSecond * seconds;
  const abort = new AbortController();
  const delays = new Float64Array(putCount * eventsPerPut);
  const allDelivered = Promise.withResolvers<void>();
  let shown = 0;
  const watch = async (watcher: number): Promise<void> => {
    let lastMs = 0;
    for await (const { events } of keys.watch(keyOf(watcher), abort)) {
      for (const { item } of events) {
        const putMs = Number(item?.value);
        if (putMs < lastMs) {
          throw new Error('events were delivered out of order');
        }
        lastMs = putMs;
        delays[shown] = performance.now() - putMs;
        shown += 1;
      }
      if (shown === delays.length) {
        allDelivered.resolve();
      }
    }
  };
  const watchers = Array.from({ length: WATCHES }, (_, watcher) => watch(watcher));
  const puts = await putEvenly(keys, load, putCount);
  await allDelivered.promise;
  const heap = heapMiB();
  abort.abort();
  await Promise.all(watchers);
  return { delays, puts, heap };
}

/** Each value is the put's scheduled time, so delays of the load generator count as latency. */
async function putEvenly(
  keys: Coordination,
  { keyOf, putsPerSecond }: WatchLoad,
  count: number,
): Promise<Float64Array> {
  const durationsMs = new Float64Array(count);
  const startMs = performance.now();
  const inFlight: Promise<void>[] = [];
  for (let number = 0; number < count; number += 1) {
    const dueMs = startMs + (1000 * number) / putsPerSecond;
    while (performance.now() < dueMs) {
      await setTimeout(1);
    }
    await inFlight[number % PUTS_IN_FLIGHT_MAX];
    inFlight[number % PUTS_IN_FLIGHT_MAX] = keys.put(keyOf(number % WATCHES), `${dueMs}`).then(() => {
      durationsMs[number] = performance.now() - dueMs;
    });
  }
  await Promise.all(inFlight);
  return durationsMs;
}

async function measureLeases(name: string, keys: Coordination): Promise<void> {
  const leases: Lease[] = [];
  while (leases.length < LEASES) {
    leases.push(await keys.lease({ ttlMs: LEASE_MS }));
  }
  // Each lease is renewed once per third of its TTL.
  const since = { cpu: process.cpuUsage(), startMs: performance.now() };
  await setTimeout(LEASE_MS / 2);
  print(`${LEASES} leases, ${name}`, `${(cpuShare(since) * 100).toFixed(1)} % of a core`, '< 5 %');
  for (const lease of leases) {
    lease.signal.throwIfAborted();
    await lease.end();
  }
}

const PARTS = ['locks', 'watches', 'leases', 'start'] as const;
const chosen = program
  .description('Benchmarks locks, watches, leases and startup.')
  .addArgument(new Argument('[part...]', 'run only these parts').choices(PARTS))
  .parse().args;

const { leader, follower, close } = await openCluster();
const parts: Readonly<Record<(typeof PARTS)[number], () => Promise<void>>> = {
  async locks() {
    await measureLocks('on the leader', leader);
    await measureLocks('on another node', follower);
    for (const contenders of CONTENDERS) {
      await measureHandover(leader, contenders);
    }
  },
  async watches() {
    await makeHistory(leader);
    const keyOf = (watcher: number): string => `each/${watcher}/`;
    await measureWatches('a key each', leader, { keyOf, eventsPerPut: 1, putsPerSecond: 2000 });
    await measureWatches('one key', leader, { keyOf: () => 'all', eventsPerPut: WATCHES, putsPerSecond: 20 });
  },
  async leases() {
    await measureLeases('held on the leader', leader);
    await measureLeases('held on another node', follower);
  },
  start: measureStart,
};
for (const [name, measure] of Object.entries(parts)) {
  if (chosen.length === 0 || chosen.includes(name)) {
    await measure();
  }
}
await close();
