/** What `zlayer-etcd` does: starts a member, and lets it run until a signal comes. */

import { once } from 'node:events';
import { stopOnSignals } from 'zlayer-consensus';
import { isRemoved } from '../member/is-removed.ts';
import { formatForOperator } from '../member/operator-messages.ts';
import type { EtcdOptions } from '../options.ts';
import { resolveOptions } from '../resolve-options.ts';
import { startEtcd } from '../start-etcd.ts';
import { every } from '../system/timers.ts';
import { API_VERSION } from '../version.ts';
import { runDemo } from './demo.ts';
import { readFlags, withFlags } from './flags.ts';

const HELP = `An etcd on Node.js. Without flags it starts one member for this machine.

  --demo                              three members on this machine, in demo.etcd, and nothing else
  --name NAME                         of this member; its id is derived from it. Default: default
  --data-dir DIRECTORY                Default: NAME.etcd
  --lock-timeout TIME                 how long to wait if another process uses the directory. Default: 0s
  --allow-unlocked                    starts even if the file system cannot lock the directory
  --listen-client-urls URL,URL        Default: http://localhost:2379
  --advertise-client-urls URL,URL     what others tell clients. Default: where it listens
  --listen-peer-urls URL,URL          Default: its URL for peers; all interfaces if that has a name
  --listen-metrics-urls URL,URL       probes and metrics only
  --initial-cluster NAME=URL,...      all members with their URLs for peers, the same at every start
  --initial-advertise-peer-urls URL   the same for this member alone, without --initial-cluster
  --initial-cluster-state existing    joins a cluster that is there, after etcdctl member add
  --initial-cluster-token TEXT        what no other cluster has. Default: etcd-cluster
  --heartbeat-interval MS, --election-timeout MS   Defaults: 100, 1000
  --auto-compaction-retention TIME    how long old revisions stay. Default: until a client compacts
  --auto-compaction-mode revision     the retention is a number of revisions then
  --max-request-bytes N               Default: 1572864; none above 8 MiB is taken
  --max-txn-ops N                     Default: 128
  --watch-progress-notify-interval TIME   Default: 10m

Others than this machine need certificates:
  --cert-file, --key-file, --trusted-ca-file                 for clients
  --peer-cert-file, --peer-key-file, --peer-trusted-ca-file  between members
  --allow-unauthenticated             serves clients and peers of other machines without

Each can be given as a variable, too: ETCD_DATA_DIR for --data-dir.`;

const LOOK_INTERVAL_MS = 1000;

export async function runCli(
  args: readonly string[],
  environment: Readonly<Record<string, string | undefined>>,
): Promise<void> {
  let options: EtcdOptions = {};
  try {
    const flags = readFlags(args, environment);
    const { commands, withoutEffect } = flags;
    options = flags.options;
    if (commands.includes('version')) {
      print(`zlayer-etcd speaks the API of etcd ${API_VERSION}`);
    } else if (commands.includes('demo')) {
      await runDemo(print);
    } else if (commands.length > 0) {
      print(HELP);
    } else {
      for (const name of withoutEffect) {
        print(`${name} changes nothing here`);
      }
      await serve(options);
    }
  } catch (error) {
    const message = withFlags(error instanceof Error ? error.message : String(error));
    process.stderr.write(`zlayer-etcd: ${formatForOperator(message, { error }, options)}\n`);
    process.exitCode = 1;
  }
}

/** A member that can't go on ends, as one of etcd does: else its clients would stay, and watch in vain. */
async function serve(options: EtcdOptions): Promise<void> {
  const nodeOptions = resolveOptions(options).node;
  const etcd = await startEtcd(options);
  const { node } = etcd.keys;
  stopOnSignals(() => etcd.shutdown());
  print(`ready to serve clients at ${etcd.clientAddresses.join(' and ')}`);
  let isLooking = false;
  const endIfRemoved = async (): Promise<void> => {
    isLooking = true;
    if (await isRemoved(node, nodeOptions)) {
      stopLooking();
      print('this member was removed from its cluster, and ends');
      await etcd.shutdown();
    }
    isLooking = false;
  };
  const stopLooking = every(LOOK_INTERVAL_MS, () => {
    if (!isLooking) {
      void endIfRemoved();
    }
  });
  await once(node.raft.shutdownSignal, 'abort');
  const { stopped } = node.metrics();
  if (stopped?.code === 'FATAL') {
    await etcd.shutdown();
    throw stopped;
  }
}

function print(line: string): void {
  process.stdout.write(`${line}\n`);
}
