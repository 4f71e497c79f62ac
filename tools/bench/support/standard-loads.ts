/**
 * The default of `npm run bench -- compare`: the standard loads on two checkouts. Both clusters stay up and take turns, so
 * that both are warmed up and see the same drift of the machine.
 */
import { fork } from 'node:child_process';
import { join } from 'node:path';
import { formatRow } from '../../shared/table.ts';
import { summarize } from './figure.ts';
import { HttpCluster, NODE_PROCESS } from './http-cluster.ts';
import type { LoadOptions, LoadResult } from './load.ts';
import { formatNumber } from './report.ts';
import { alternate } from './scenario.ts';

export interface StandardLoadOptions {
  readonly rounds: number;
  /** The duration of one load. */
  readonly seconds: number;
  /** Substrings of the names of the loads to run; empty for all. */
  readonly cases: readonly string[];
  /** The directory for the nodes' data. */
  readonly directory: string;
}

interface StandardLoad {
  readonly name: string;
  readonly inFlight: number;
  readonly run: (cluster: HttpCluster, load: LoadOptions) => Promise<LoadResult>;
}

const WRITES = { bytes: 256, keys: 1000 };

const write: StandardLoad['run'] = (cluster, load) => cluster.load(cluster.leader, 'propose', { ...WRITES, load });
const read: StandardLoad['run'] = (cluster, load) => cluster.load(cluster.leader, 'read', { ...WRITES, load });

/** Decodes an object whose 1,000 field names are integers. V8 stores it differently, depending on `first` and `step`. */
function decodeIntegerNames(first: number, step: number): StandardLoad {
  const names = Array.from({ length: 1000 }, (_, at) => first + at * step);
  return {
    name: `decode names ${first} to ${names.at(-1)}`,
    inFlight: 1,
    run: (cluster, load) => cluster.leader.call('decode', { names, load }),
  };
}

/** The loads of one group share their clusters. */
const GROUPS: readonly { readonly size: number; readonly loads: readonly StandardLoad[] }[] = [
  {
    size: 3,
    loads: [
      { name: '256 writes', inFlight: 256, run: write },
      { name: '64 writes', inFlight: 64, run: write },
      { name: 'one write', inFlight: 1, run: write },
      { name: 'one read', inFlight: 1, run: read },
      { name: '256 reads', inFlight: 256, run: read },
      {
        name: '256 in a session',
        inFlight: 256,
        run: (cluster, load) => cluster.load(cluster.leader, 'propose', { ...WRITES, load, isInSession: true }),
      },
      {
        name: '256 through a follower',
        inFlight: 256,
        run: (cluster, load) => cluster.load(cluster.follower, 'propose', { ...WRITES, load }),
      },
    ],
  },
  {
    size: 3,
    loads: [
      {
        name: '16 of 64 KiB',
        inFlight: 16,
        run: (cluster, load) => cluster.load(cluster.leader, 'propose', { ...WRITES, bytes: 65_536, load }),
      },
    ],
  },
  {
    size: 1,
    loads: [
      {
        name: '256 in memory',
        inFlight: 256,
        run: (cluster, load) => cluster.leader.call('propose-in-memory', { ...WRITES, load }),
      },
    ],
  },
  { size: 1, loads: [decodeIntegerNames(0, 1), decodeIntegerNames(3000, 1), decodeIntegerNames(0, 5)] },
];

/** V8 optimizes per-batch code only after tens of thousands of batches, so a warm-up lasts this many loads. */
const WARM_UP_LOADS = 3;

const WIDTHS = [54, 9, 9, 6, 13];

/** The values of one load, by figure name. */
type Sample = ReadonlyMap<string, number>;

/** Prints the figures of each load as soon as it has been measured. */
export async function compareStandardLoads(checkouts: readonly string[], options: StandardLoadOptions): Promise<void> {
  const { rounds, cases, directory } = options;
  console.log(`three durable processes and 256 B unless stated; medians of ${rounds} rounds`);
  console.log(formatRow(['figure', 'before', 'after', 'ratio', '(min - max)'], WIDTHS));
  for (const [group, { size, loads }] of GROUPS.entries()) {
    const chosen = loads.filter(({ name }) => cases.length === 0 || cases.some((part) => name.includes(part)));
    const clusters: HttpCluster[] = [];
    try {
      for (const [side, checkout] of chosen.length === 0 ? [] : checkouts.entries()) {
        clusters.push(await openCluster(checkout, size, join(directory, `${group}-${side}`)));
      }
      for (const load of chosen) {
        await alternate(clusters, 1, (cluster) => measure(cluster, load, WARM_UP_LOADS * options.seconds));
        printLoad(
          load.name,
          await alternate(clusters, options.rounds, (cluster) => measure(cluster, load, options.seconds)),
        );
      }
    } finally {
      await Promise.all(clusters.map((cluster) => cluster.kill()));
    }
  }
}

function openCluster(checkout: string, size: number, directory: string): Promise<HttpCluster> {
  const env = { ...process.env, NODE_ENV: 'production', BENCH_CHECKOUT: checkout };
  const execArgv = ['--conditions=zlayer-source', '--import', import.meta.resolve('./use-checkout.ts')];
  // A stall of the machine must not end the run with a rejected write or an election.
  const config = { maxQueueDelayMs: 60_000, electionTimeoutMinMs: 5000, electionTimeoutMaxMs: 10_000 };
  return HttpCluster.open(size, { directory, config }, () => fork(NODE_PROCESS, { env, execArgv }));
}

async function measure(cluster: HttpCluster, { inFlight, run }: StandardLoad, seconds: number): Promise<Sample> {
  const counted = cluster.nodes.slice(0, 2);
  await Promise.all(counted.map((node) => node.call('allocations', null)));
  const result = await run(cluster, { inFlight, length: { durationMs: 1000 * seconds } });
  const { operations } = result;
  const sample = new Map([
    ['per second', operations / result.seconds],
    ['CPU us each', result.cpuUs / operations],
    ['p99 ms', result.p99Ms],
  ]);
  for (const node of counted) {
    const { heapBytes, fullCollections } = await node.call('allocations', null);
    const role = node === cluster.leader ? 'leader' : 'follower';
    sample.set(`heap B each, ${role}`, heapBytes / operations);
    sample.set(`full GCs per 10^6, ${role}`, (1e6 * fullCollections) / operations);
  }
  return sample;
}

function printLoad(name: string, [before = [], after = []]: readonly (readonly Sample[])[]): void {
  for (const figure of before[0]?.keys() ?? []) {
    const [old = [], now = []] = [before, after].map((samples) => samples.map((sample) => sample.get(figure) ?? 0));
    const medians = [old, now].map((values) => formatNumber(summarize(values).median));
    const ratios = now.map((value, round) => value / (old[round] ?? 0)).filter(Number.isFinite);
    const { median, min, max } = ratios.length === old.length ? summarize(ratios) : { median: null, min: 0, max: 0 };
    const ratio = median === null ? [] : [median.toFixed(2), `(${min.toFixed(2)} - ${max.toFixed(2)})`];
    console.log(formatRow([`${name}: ${figure}`, ...medians, ...ratio], WIDTHS));
  }
}
