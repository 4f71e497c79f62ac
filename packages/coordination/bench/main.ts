/**
 * Measures what locks, watches, leases and a start cost; their names as arguments choose some of them. Times of locks are
 * compared with those of a put, measured in turns, so that a busy machine slows down both.
 *
 * `node --conditions=zlayer-source packages/coordination/bench/main.ts watches`
 */
import { setTimeout } from 'node:timers/promises';
import type { Coordination, Lease } from 'zlayer-coordination';
import { openCluster } from './cluster.ts';
import { cpuShare, heapMiB, ms, percentile, print, timeMs } from './figures.ts';
import { measureStart } from './start.ts';

const TURNS = 3000;
const CONTENDERS = [100, 1000];
const WATCHES = 1000;
const SECONDS = 20;
/** As many as are kept: compactions and snapshots take their time, too. */
const HISTORY = 10_000;
/** A node refuses what would wait too long. */
const PUTS_UNDER_WAY_MAX = 200;
const LEASES = 10_000;
const LEASE_MS = 60_000;

async function measureLocks(name: string, keys: Coordination): Promise<void> {
  const [puts, waits, locks, inARow]: [number[], number[], number[], number[]] = [[], [], [], []];
  for (let turn = 0; turn < TURNS; turn += 1) {
    puts.push(await timeMs(() => keys.put('a', 'value')));
    const startMs = performance.now();
    await keys.lock('free', {}, () => waits.push(performance.now() - startMs));
    locks.push(performance.now() - startMs);
    inARow.push(await timeMs(() => keys.lock('free', {}, () => null)));
    // Giving it back must not be counted for the next put.
    await keys.put('a', 'value');
  }
  const put = percentile(puts, 0.5);
  const inPuts = (durationsMs: readonly number[]): string => `${(percentile(durationsMs, 0.5) / put).toFixed(2)} puts`;
  print(`a put, ${name}`, ms(put), '');
  print('until a free lock is held', inPuts(waits), '');
  print('the whole call', inPuts(locks), '< 2');
  print('the next call, while the lock is still being given back', inPuts(inARow), '');
}

async function measureHandover(keys: Coordination, contenders: number): Promise<void> {
  const [puts, handovers]: [number[], number[]] = [[], []];
  let givenBackMs = 0;
  const contend = async (): Promise<void> => {
    for (let turn = 0; turn < TURNS / contenders; turn += 1) {
      await keys.lock('wanted', {}, async () => {
        if (givenBackMs > 0) {
          handovers.push(performance.now() - givenBackMs);
        }
        puts.push(await timeMs(() => keys.put('a', 'value')));
        givenBackMs = performance.now();
      });
    }
  };
  await Promise.all(Array.from({ length: contenders }, contend));
  const ratio = percentile(handovers, 0.5) / percentile(puts, 0.5);
  print(`from one holder to the next, ${contenders} contenders`, `${ratio.toFixed(2)} puts`, '< 3');
}

async function makeHistory(keys: Coordination): Promise<void> {
  const write = async (): Promise<void> => {
    for (let turn = 0; turn < HISTORY / PUTS_UNDER_WAY_MAX; turn += 1) {
      await keys.put('a', 'value');
    }
  };
  await Promise.all(Array.from({ length: PUTS_UNDER_WAY_MAX }, write));
}

interface WatchLoad {
  readonly keyOf: (watcher: number) => string;
  /** Of all watches together, what one put makes. */
  readonly shownPerPut: number;
  readonly putsPerSecond: number;
}

async function measureWatches(name: string, keys: Coordination, load: WatchLoad): Promise<void> {
  // The first time nobody counts: code is compiled, and buffers are grown.
  const before = await runWatches(keys, load, SECONDS / 2);
  const since = { cpu: process.cpuUsage(), startMs: performance.now() };
  const { delays, puts, heap } = await runWatches(keys, load, SECONDS);
  const shown = `p99 ${percentile(delays, 0.99).toFixed(0)} ms, put ${percentile(puts, 0.99).toFixed(0)} ms`;
  const cores = `${cpuShare(since).toFixed(2)} cores`;
  print(`${WATCHES} watches of ${name}, ${load.putsPerSecond} puts/s`, shown, `< 50 ms   (${cores})`);
  print(`the heap, with watches that ran ${SECONDS / 2} s and ${SECONDS} s`, `${before.heap} and ${heap} MiB`, 'flat');
}

interface WatchDelays {
  /** From when a put was due to each watch, in ms. */
  readonly delays: Float64Array;
  /** Until `put` resolved. */
  readonly puts: Float64Array;
  /** In MiB, before the watches end. The durations lie outside of it. */
  readonly heap: number;
}

async function runWatches(keys: Coordination, load: WatchLoad, seconds: number): Promise<WatchDelays> {
  const { keyOf, shownPerPut, putsPerSecond } = load;
  const putCount = putsPerSecond * seconds;
  const abort = new AbortController();
  const delays = new Float64Array(putCount * shownPerPut);
  const allShown = Promise.withResolvers<void>();
  let shown = 0;
  const watch = async (watcher: number): Promise<void> => {
    let lastMs = 0;
    for await (const { events } of keys.watch(keyOf(watcher), abort)) {
      for (const { item } of events) {
        const putMs = Number(item?.value);
        if (putMs < lastMs) {
          throw new Error('a change was shown after a later one');
        }
        lastMs = putMs;
        delays[shown] = performance.now() - putMs;
        shown += 1;
      }
      if (shown === delays.length) {
        allShown.resolve();
      }
    }
  };
  const watchers = Array.from({ length: WATCHES }, (_, watcher) => watch(watcher));
  const puts = await putEvenly(keys, load, putCount);
  await allShown.promise;
  const heap = heapMiB();
  abort.abort();
  await Promise.all(watchers);
  return { delays, puts, heap };
}

/** Each value is the time when its put was due: on a machine that is too busy they are late, and that counts. */
async function putEvenly(
  keys: Coordination,
  { keyOf, putsPerSecond }: WatchLoad,
  count: number,
): Promise<Float64Array> {
  const durationsMs = new Float64Array(count);
  const startMs = performance.now();
  const underWay: Promise<void>[] = [];
  for (let number = 0; number < count; number += 1) {
    const dueMs = startMs + (1000 * number) / putsPerSecond;
    while (performance.now() < dueMs) {
      await setTimeout(1);
    }
    await underWay[number % PUTS_UNDER_WAY_MAX];
    underWay[number % PUTS_UNDER_WAY_MAX] = keys.put(keyOf(number % WATCHES), `${dueMs}`).then(() => {
      durationsMs[number] = performance.now() - dueMs;
    });
  }
  await Promise.all(underWay);
  return durationsMs;
}

async function measureLeases(name: string, keys: Coordination): Promise<void> {
  const leases: Lease[] = [];
  while (leases.length < LEASES) {
    leases.push(await keys.lease({ ttlMs: LEASE_MS }));
  }
  // Each is renewed once in a third of its time.
  const since = { cpu: process.cpuUsage(), startMs: performance.now() };
  await setTimeout(LEASE_MS / 2);
  print(`${LEASES} leases, ${name}`, `${(cpuShare(since) * 100).toFixed(1)} % of a core`, '< 5 %');
  for (const lease of leases) {
    lease.signal.throwIfAborted();
    await lease.end();
  }
}

const { leader, follower, close } = await openCluster();
const parts: Readonly<Record<string, () => Promise<void>>> = {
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
    await measureWatches('a key each', leader, { keyOf, shownPerPut: 1, putsPerSecond: 2000 });
    await measureWatches('one key', leader, { keyOf: () => 'all', shownPerPut: WATCHES, putsPerSecond: 20 });
  },
  async leases() {
    await measureLeases('held on the leader', leader);
    await measureLeases('held on another node', follower);
  },
  start: measureStart,
};
const chosen = process.argv.slice(2);
for (const [name, measure] of Object.entries(parts)) {
  if (chosen.length === 0 || chosen.includes(name)) {
    await measure();
  }
}
await close();
