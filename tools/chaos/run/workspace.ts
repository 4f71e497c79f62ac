/** Sets up the directories, disks and network of a run. All are tagged with the run ID and removed at the end. */
import { cpSync, mkdirSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type RunId, workDirectory } from '../cleanup/run-id.ts';
import type { ChaosArguments } from '../cli/arguments.ts';
import { ClockFiles } from '../nemesis/clock-faults.ts';
import type { FaultName } from '../nemesis/fault.ts';
import type { ClusterNetwork } from '../network/cluster-network.ts';
import { LoopbackNetwork } from '../network/loopback-network.ts';
import { hostsFileOf, NamespaceNetwork } from '../network/namespace-network.ts';
import type { Launcher } from '../support/launch.ts';
import { type Environment, mountDisk } from './environment.ts';

/** The nemeses that need proxies even with network namespaces. */
const PROXIED: readonly FaultName[] = ['delay', 'loss'];

export interface Workspace {
  readonly launcher: Launcher;
  readonly network: ClusterNetwork;
  readonly clocks: ClockFiles | null;
  /** The disks of the nodes. Removed when the run ends. */
  readonly dataDirectory: string;
  /** The report, history and logs. Kept after the run. */
  readonly reportDirectory: string;
}

/** Every resource that is created here must be tagged with the run ID. */
export async function openWorkspace(
  args: ChaosArguments,
  { networkKind, nemeses, faketimeLibrary }: Environment,
  { runId, launcher }: { readonly runId: RunId; readonly launcher: Launcher },
): Promise<Workspace> {
  const dataDirectory = workDirectory(runId);
  mkdirSync(dataDirectory, { recursive: true });
  const reportDirectory = makeReportDirectory(args.reportDirectory, `${args.workload}-seed-${args.seed}`);
  if (nemeses.includes('disk-full')) {
    for (let slot = 1; slot <= args.nodes; slot += 1) {
      await mountDisk(join(dataDirectory, `slot-${slot}`));
    }
  }
  const clocks =
    nemeses.includes('clock') && faketimeLibrary !== null ? new ClockFiles(faketimeLibrary, dataDirectory) : null;
  for (let slot = 0; slot < args.nodes; slot += 1) {
    await clocks?.setOffset(slot, 0);
  }
  const proxies = { launcher, logFile: join(reportDirectory, 'proxies.log'), seed: args.seed };
  const hasProxies = nemeses.some((name) => PROXIED.includes(name));
  const hasHostNames = nemeses.includes('neighbour');
  if (hasHostNames) {
    await writeFile(join(dataDirectory, 'hosts'), hostsFileOf(args.nodes));
    await writeFile(join(dataDirectory, 'resolv.conf'), 'nameserver 127.0.0.1\noptions timeout:1 attempts:1\n');
    launcher.useResolverFiles(dataDirectory);
  }
  const network =
    networkKind === 'loopback'
      ? await LoopbackNetwork.open(args.nodes, proxies)
      : await NamespaceNetwork.open({ runId, nodes: args.nodes, proxies: hasProxies ? proxies : null, hasHostNames });
  return { launcher, network, clocks, dataDirectory, reportDirectory };
}

/** Files that are not kept: the disk filler, the lock sockets, which cannot be copied, and the compile cache. */
const NOT_KEPT = /\/(filler|compiled|lock\.[^/]+)$/;

/** Copies the data directories into the report directory, for inspection. */
export function keepData({
  dataDirectory,
  reportDirectory,
}: Pick<Workspace, 'dataDirectory' | 'reportDirectory'>): void {
  cpSync(dataDirectory, join(reportDirectory, 'data'), {
    recursive: true,
    filter: (path) => !NOT_KEPT.test(path),
  });
}

export function makeReportDirectory(parent: string, name: string): string {
  const time = new Date().toISOString().replaceAll(/[:.]/g, '-').slice(0, 19);
  const directory = join(parent, `${time}-${name}`);
  mkdirSync(directory, { recursive: true });
  return directory;
}
