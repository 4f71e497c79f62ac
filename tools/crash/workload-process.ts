/** The process that is killed: `node workload-process.ts '<task as JSON>'`. */
import type { LedgerKind } from './nodes/ledger.ts';
import { Reporter } from './support/reporter.ts';
import type { VictimTask } from './support/victim.ts';

type Workload = (task: VictimTask, reporter: Reporter) => Promise<void>;

/** Workloads are loaded lazily: loading all of them takes longer than most of these processes live. */
const WORKLOADS: Readonly<Record<string, () => Promise<Workload>>> = {
  log: async () => (await import('./log/log-workload.ts')).runLogWorkload,
  snapshots: async () => (await import('./snapshots/snapshot-workload.ts')).runSnapshotWorkload,
  'node-memory': () => nodeWorkload('memory'),
  'node-disk': () => nodeWorkload('disk'),
  'install-memory': () => installWorkload('memory'),
  'install-disk': () => installWorkload('disk'),
  tables: async () => (await import('./tables/table-workload.ts')).runTableWorkload,
};

async function nodeWorkload(state: LedgerKind): Promise<Workload> {
  const { runNodeWorkload } = await import('./nodes/node-workload.ts');
  return (task, reporter) => runNodeWorkload(task, reporter, state);
}

async function installWorkload(state: LedgerKind): Promise<Workload> {
  const { runInstallWorkload } = await import('./nodes/install-workload.ts');
  return (task, reporter) => runInstallWorkload(task, reporter, state);
}

// Safe: only the crash tools start this program. `null` only fills the compile cache.
const task = JSON.parse(process.argv[2] ?? '') as VictimTask | null;
if (task === null) {
  await Promise.all(Object.values(WORKLOADS).map((load) => load()));
} else {
  const load = WORKLOADS[task.workload];
  if (load === undefined) {
    throw new RangeError(`unknown workload '${task.workload}'`);
  }
  // Keep the process alive until it is killed.
  setInterval(() => undefined, 2 ** 30);
  await (await load())(task, new Reporter(task.killPoint));
}
