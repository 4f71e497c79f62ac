/**
 * `npm run bench -- etcd`: runs the same load against etcd and zlayer-etcd alternately, so that background noise affects
 * both. This process is the client.
 */

import { mkdirSync, mkdtempSync } from 'node:fs';
import { Option } from 'commander';
import { Cluster, OWN_PROGRAM, type Program } from '../../../packages/etcd/test/support/cluster.ts';
import { createCommand, decimal, integer, repeatable, runCommand } from '../../shared/command.ts';
import { percentile } from '../../shared/percentile.ts';
import { formatRow } from '../../shared/table.ts';
import { type Caller, grpcCaller, KEYS, keysCaller } from './etcd-callers.ts';

const DESCRIPTION = 'Compares the throughput of etcd and zlayer-etcd, over gRPC and through KeysClient.';

const FOLDER = '.bench';
const IN_FLIGHT = [1, 64, 256];
const OPERATIONS = ['put', 'get'] as const;
const WIDTHS = [22, 10, 7, 7, 12, 20];

interface Settings {
  readonly etcd: readonly string[];
  readonly members: number;
  readonly only?: Load['operation'];
  readonly warmUp: number;
  readonly rounds: number;
  readonly seconds: number;
}

interface Contender {
  readonly name: string;
  readonly cluster: Cluster;
  readonly caller: Caller;
}

interface Load {
  readonly operation: (typeof OPERATIONS)[number];
  readonly inFlight: number;
  readonly isDone: (calls: number, tookMs: number) => boolean;
}

type Figures = Readonly<Record<'perSecond' | 'medianMs' | 'p99Ms' | 'processorUs', number>>;

async function run(settings: Settings): Promise<void> {
  mkdirSync(FOLDER, { recursive: true });
  const start = (program: Program) =>
    Cluster.start(program, { count: settings.members, directory: mkdtempSync(`${FOLDER}/etcd-`) });
  const contenders: Contender[] = [];
  try {
    for (const program of settings.etcd) {
      const cluster = await start([program]);
      const { etcdserver } = JSON.parse(await pageOf(cluster.addresses[0], 'version'));
      contenders.push({ name: `etcd ${etcdserver}`, cluster, caller: grpcCaller(cluster.addresses) });
    }
    const cluster = await start(OWN_PROGRAM);
    contenders.push({ name: 'zlayer-etcd', cluster, caller: grpcCaller(cluster.addresses) });
    contenders.push({ name: 'KeysClient', cluster, caller: keysCaller(cluster.peers) });
    await compare(contenders, settings);
  } finally {
    await Promise.all(contenders.map(({ caller }) => caller.close()));
    for (const { cluster } of contenders) {
      await cluster.stop();
    }
  }
}

async function compare(contenders: readonly Contender[], settings: Settings): Promise<void> {
  const { only, warmUp: warmUpSeconds, rounds, seconds } = settings;
  const measureAll = async (load: Load): Promise<readonly Figures[]> => {
    const all: Figures[] = [];
    for (const contender of contenders) {
      all.push(await measure(contender, load));
    }
    return all;
  };
  console.log(formatRow(['in flight', 'per second', 'p50 ms', 'p99 ms', 'members, us', 'ratio (range)'], WIDTHS));
  // Create all keys first.
  await measureAll({ operation: 'put', inFlight: 256, isDone: (calls) => calls >= KEYS });
  for (const operation of OPERATIONS.filter((each) => each === (only ?? each))) {
    // Warm up with small batches, because V8 optimizes per-batch code only after many batches.
    await measureAll({ operation, inFlight: 4, isDone: (_, tookMs) => tookMs >= 1000 * warmUpSeconds });
    for (const inFlight of IN_FLIGHT.toReversed()) {
      const measured: (readonly Figures[])[] = [];
      while (measured.length < rounds) {
        measured.push(await measureAll({ operation, inFlight, isDone: (_, tookMs) => tookMs >= 1000 * seconds }));
      }
      for (const [index, { name }] of contenders.entries()) {
        console.log(formatRow([`${operation} ${inFlight} ${name}`, ...cellsOf(measured, index)], WIDTHS));
      }
    }
  }
}

async function measure({ cluster, caller }: Contender, { operation, inFlight, isDone }: Load): Promise<Figures> {
  const usedBefore = await processorSeconds(cluster);
  const durationsMs: number[] = [];
  const startMs = performance.now();
  let calls = 0;
  const work = async (): Promise<void> => {
    for (let nowMs = startMs; !isDone(calls, nowMs - startMs); nowMs = performance.now()) {
      calls += 1;
      await caller[operation](calls);
      durationsMs.push(performance.now() - nowMs);
    }
  };
  await Promise.all(Array.from({ length: inFlight }, work));
  const perSecond = (calls * 1000) / (performance.now() - startMs);
  const processorUs = (((await processorSeconds(cluster)) - usedBefore) * 1e6) / calls;
  return { perSecond, processorUs, medianMs: rank(durationsMs, 0.5), p99Ms: rank(durationsMs, 0.99) };
}

/** Returns the total CPU time of all members so far. */
async function processorSeconds({ addresses }: Cluster): Promise<number> {
  const pages = await Promise.all(addresses.map((address) => pageOf(address, 'metrics')));
  return pages.reduce((sum, page) => sum + Number(/^process_cpu_seconds_total (.+)$/m.exec(page)?.[1]), 0);
}

async function pageOf(address: string | undefined, name: string): Promise<string> {
  return await (await fetch(`http://${address}/${name}`)).text();
}

function cellsOf(rounds: readonly (readonly Figures[])[], index: number): readonly string[] {
  const median = (field: keyof Figures, digits: number): string => {
    const values = rounds.map((round) => round[index]?.[field] ?? Number.NaN);
    return rank(values, 0.5).toFixed(digits);
  };
  const ratios = rounds.map((round) => (round[index]?.perSecond ?? 0) / (round[0]?.perSecond ?? 0));
  const [ratio, lowest, highest] = [rank(ratios, 0.5), Math.min(...ratios), Math.max(...ratios)].map((each) =>
    each.toFixed(2),
  );
  const compared = index === 0 ? '' : `${ratio} (${lowest} to ${highest})`;
  return [median('perSecond', 0), median('medianMs', 2), median('p99Ms', 1), median('processorUs', 0), compared];
}

function rank(values: readonly number[], share: number): number {
  const sorted = values.toSorted((left, right) => left - right);
  return percentile(sorted, share);
}

await runCommand(async (argv) => {
  const command = createCommand('bench -- etcd', DESCRIPTION)
    .addOption(repeatable('--etcd <program>', 'an etcd binary; ratios are relative to the first', String, ['etcd']))
    .option('--members <n>', 'members per cluster', integer({ min: 1 }), 3)
    .addOption(new Option('--only <operation>', 'measure only this operation').choices(OPERATIONS))
    .option('--warm-up <seconds>', 'warm-up of each contender, before puts and before gets', decimal({ min: 0 }), 20)
    .option('--rounds <n>', 'number of rounds; the results are medians', integer({ min: 1 }), 5)
    .option('--seconds <n>', 'duration of each load', decimal({ min: 0.1 }), 2);
  await run(command.parse(argv, { from: 'user' }).opts<Settings>());
  return 0;
});
