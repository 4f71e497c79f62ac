/** Three durable nodes and a remote client, each in a process that has the packages of one checkout. */
import { fork } from 'node:child_process';
import { basename, join, resolve } from 'node:path';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { RpcClient } from '../../shared/rpc.ts';
import { makeScratch } from '../support/disk.ts';
import type { LoadOptions, LoadResult } from '../support/load.ts';
import type { ScenarioSettings } from '../support/scenario.ts';
import type { StoreMethods } from './store-member.ts';

export interface Checkout {
  readonly name: string;
  readonly folder: string;
}

/** Where the callers run: in the leader's process, or in a fourth one. */
export type Access = 'node' | 'client';

export interface StoreCluster<Work> extends AsyncDisposable {
  readonly name: string;
  /**
   * The result has the CPU time of all processes. Unless `isRead` is set, it includes the time until every node has
   * written everything.
   * @throws Error if the leader has changed
   */
  load(access: Access, work: Work, load: LoadOptions, options?: { readonly isRead: boolean }): Promise<LoadResult>;
}

/** Returns this checkout, and then that of `--checkout` if it is another. */
export function chosenCheckouts({ checkout }: ScenarioSettings): readonly Checkout[] {
  const folders = [...new Set([resolve('.'), resolve(checkout)])];
  return folders.map((folder, at) => ({ name: at === 0 ? 'ours' : basename(folder), folder }));
}

/** @param program - A file in this folder that calls `serveStore`. */
export async function startStoreCluster<Work>(
  program: string,
  { name, folder }: Checkout,
): Promise<StoreCluster<Work>> {
  await using cleanup = new AsyncDisposableStack();
  const { directory } = cleanup.adopt(await makeScratch(), (scratch) => scratch.remove());
  const execArgv = [...process.execArgv, `--import=${new URL('../support/use-checkout.ts', import.meta.url)}`];
  const env = { ...process.env, BENCH_CHECKOUT: folder };
  const launch = () =>
    cleanup.use(new RpcClient<StoreMethods<Work>>(fork(new URL(program, import.meta.url), { execArgv, env })));
  const peers = await freeAddresses(3);
  const nodes = peers.map(launch);
  const client = launch();
  await Promise.all(
    nodes.map((node, at) => node.call('start', { id: at + 1, peers, directory: join(directory, `node-${at + 1}`) })),
  );
  await client.call('connect', peers);
  const findLeader = async () =>
    nodes[(await Promise.all(nodes.map((node) => node.call('isLeader', null)))).indexOf(true)];
  const cpuUs = async (): Promise<number> =>
    (await Promise.all([...nodes, client].map((each) => each.call('cpuUs', null)))).reduce((sum, us) => sum + us);

  const load: StoreCluster<Work>['load'] = async (access, work, options, { isRead } = { isRead: false }) => {
    const leader = await findLeader();
    if (leader === undefined) {
      throw new Error('the cluster has no leader');
    }
    const beforeUs = await cpuUs();
    const result = await (access === 'node' ? leader : client).call('load', { work, load: options });
    const endMs = performance.now();
    await Promise.all(isRead ? [] : nodes.map((node) => node.call('flush', null)));
    const seconds = result.seconds + (performance.now() - endMs) / 1000;
    const usedUs = (await cpuUs()) - beforeUs;
    if ((await findLeader()) !== leader) {
      throw new Error('the leader changed under load');
    }
    return { ...result, seconds, cpuUs: usedUs };
  };
  return Object.assign(cleanup.move(), { name, load });
}
