/** Runs the same load against zlayer-etcd and etcd alternately. The scenario's process is the client. */
import { Cluster, OWN_PROGRAM, type Program } from '../../../packages/etcd/test/support/cluster.ts';
import { makeScratch } from '../support/disk.ts';
import type { Figure } from '../support/figure.ts';
import { type LoadOptions, type LoadResult, runLoad } from '../support/load.ts';
import { chosenCases, chosenLevels, compareLoads, type Scenario, type ScenarioSettings } from '../support/scenario.ts';
import { grpcCaller, KEYS } from './etcd-callers.ts';

/** V8 optimizes per-batch code only after many batches, so the warm-up uses small ones. */
const WARM_UP = { inFlight: 4, length: { durationMs: 20_000 } };

export const etcd: Scenario = {
  name: 'etcd',
  title: 'zlayer-etcd and the installed etcd, over gRPC; CPU time of their three members',
  measure,
};

async function* measure(settings: ScenarioSettings): AsyncGenerator<Figure, void> {
  await using cleanup = new AsyncDisposableStack();
  const start = async (program: Program): Promise<Cluster> => {
    const { directory } = await makeScratch();
    return cleanup.adopt(await Cluster.start(program, { count: 3, directory }), (cluster) => cluster.stop());
  };
  const [real, own] = [await start(['etcd']), await start(OWN_PROGRAM)];
  const { etcdserver } = JSON.parse(await pageOf(real.addresses[0], 'version'));
  const contenders = [
    { name: 'zlayer-etcd', cluster: own, caller: grpcCaller(own.addresses) },
    { name: `etcd ${etcdserver}`, cluster: real, caller: grpcCaller(real.addresses) },
  ];
  cleanup.defer(async () => void (await Promise.all(contenders.map(({ caller }) => caller.close()))));
  let calls = 0;
  for (const { caller } of contenders) {
    await runLoad(() => caller.put(calls++), { inFlight: 256, length: { operations: settings.isQuick ? 256 : KEYS } });
  }
  for (const { name: operation } of chosenCases(settings, [
    { name: 'put' },
    { name: 'get' },
    { name: 'swap' },
    { name: 'kubernetesSwap' },
  ] as const)) {
    const runners = contenders.map(({ name, cluster, caller }) => ({
      name,
      run: (load: LoadOptions) => loadMembers(cluster, () => caller[operation](calls++), load),
    }));
    for (const { run } of settings.isQuick ? [] : runners) {
      await run(WARM_UP);
    }
    for (const inFlight of chosenLevels(settings, [256, 64, 1])) {
      yield* await compareLoads(settings, { name: operation, inFlight }, runners);
    }
  }
}

/** Runs a load in this process. The result has the CPU time of the members. */
export async function loadMembers(
  cluster: Cluster,
  call: () => Promise<unknown>,
  load: LoadOptions,
): Promise<LoadResult> {
  const beforeUs = await cpuUsOf(cluster);
  const result = await runLoad(call, load);
  return { ...result, cpuUs: (await cpuUsOf(cluster)) - beforeUs };
}

/** Returns the total CPU time of all members so far. */
async function cpuUsOf({ addresses }: Cluster): Promise<number> {
  const pages = await Promise.all(addresses.map((address) => pageOf(address, 'metrics')));
  return 1e6 * pages.reduce((sum, page) => sum + Number(/^process_cpu_seconds_total (.+)$/m.exec(page)?.[1]), 0);
}

async function pageOf(address: string | undefined, name: string): Promise<string> {
  return await (await fetch(`http://${address}/${name}`)).text();
}
