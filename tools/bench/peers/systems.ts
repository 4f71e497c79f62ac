/** The library and the other Raft systems that this machine can run, each as three processes that take the same commands. */
import { type ChildProcess, execFileSync, fork, spawn, spawnSync } from 'node:child_process';
import { mkdir } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { freeAddresses } from '../../shared/free-addresses.ts';
import { HttpCluster } from '../support/http-cluster.ts';
import type { NodeCommands, NodeStatus } from '../support/node-commands.ts';
import { NodeHandle } from '../support/node-handle.ts';
import { makeScratch } from '../support/scratch.ts';

/** The commands that the members of every system take. */
export type MemberCommands = Pick<NodeCommands, 'propose' | 'read' | 'offer' | 'propose-until-done'> & {
  readonly start: {
    readonly params: { nodeId: number; directory: string; addresses: readonly string[]; clientAddress: string };
    readonly result: NodeCommands['start']['result'];
  };
  readonly status: { readonly params: null; readonly result: Pick<NodeStatus, 'isLeader' | 'term' | 'cpuUs'> };
};

export interface System {
  readonly name: string;
  /** Does a follower take writes? */
  readonly isForwarding: boolean;
  open(directory: string): Promise<HttpCluster>;
}

/** The defaults of etcd and of hashicorp/raft. */
export const ONE_SECOND = { heartbeatIntervalMs: 100, electionTimeoutMinMs: 1000, electionTimeoutMaxMs: 2000 } as const;

export const OURS: System = {
  name: 'ours',
  isForwarding: true,
  open: (directory) => HttpCluster.open(3, { directory, config: ONE_SECOND }),
};

/** No Raft system: what one in Node.js could do at best. It takes loads only. */
export const FLOOR: System = {
  ...peer('bare Node.js', () => fork(new URL('floor-process.ts', import.meta.url))),
  isForwarding: false,
};

/** The `etcd` on the path, called over gRPC; with Go also hashicorp/raft and etcd 3.6, called within their processes. */
export function findPeers(): System[] {
  const found: System[] = [];
  if (spawnSync('go', ['version']).status === 0) {
    const program = resolve('.bench/go-peer');
    execFileSync('go', ['build', '-o', program, '.'], { cwd: new URL('go', import.meta.url), stdio: 'inherit' });
    const launch = (kind: string) => () => spawn(program, [kind], { stdio: ['ignore', 'ignore', 'inherit', 'ipc'] });
    found.push({ ...peer('hashicorp', launch('hashicorp')), isForwarding: false }, peer('etcd 3.6', launch('etcd')));
  }
  const [version] = /\d+\.\d+/.exec(String(spawnSync('etcd', ['--version']).stdout)) ?? [];
  if (version !== undefined) {
    found.push(peer(`etcd ${version} by gRPC`, () => fork(new URL('etcd-process.ts', import.meta.url))));
  }
  return found;
}

/** Runs `work` on a new cluster, of which nothing stays. */
export async function onCluster<T>(open: System['open'], work: (cluster: HttpCluster) => Promise<T>): Promise<T> {
  const scratch = await makeScratch();
  try {
    const cluster = await open(scratch.directory);
    return await work(cluster).finally(() => cluster.kill());
  } finally {
    await scratch.remove();
  }
}

function peer(name: string, launch: () => ChildProcess): System {
  const open = async (place: string): Promise<HttpCluster> => {
    const free = await freeAddresses(6);
    const starts = free.slice(3).map(async (clientAddress, at) => {
      const setup = { directory: join(place, `node-${at + 1}`), addresses: free.slice(0, 3), clientAddress };
      await mkdir(setup.directory, { recursive: true, mode: 0o700 });
      return await NodeHandle.start(at + 1, setup, launch());
    });
    const nodes = await Promise.all(starts);
    for (const endMs = performance.now() + 30_000; performance.now() < endMs; await sleep(50)) {
      const at = (await new HttpCluster(nodes).statuses()).findIndex(({ isLeader }) => isLeader);
      if (at !== -1) {
        return new HttpCluster([...nodes.slice(at), ...nodes.slice(0, at)]);
      }
    }
    throw new Error(`${name} elected no leader`);
  };
  return { name, isForwarding: true, open };
}
