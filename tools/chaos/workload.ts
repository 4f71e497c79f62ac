/** A workload is a folder with `workload.ts`, for the clients and the checks, and `replica.ts`, for the nodes. */
import type { Operation } from 'zlayer-consensus-testing/linearizability';
import type { WorkloadChoice } from './cli/arguments.ts';
import type { HistoryFile } from './client/history-file.ts';
import type { ClientSetup, ClientTarget, RunningClients } from './client/protocol.ts';
import type { Cluster } from './cluster/cluster.ts';
import type { ReplicaReport } from './report/result.ts';
import type { CheckLimits, HistoryReport } from './run/check-history.ts';

export interface Workload<Input = unknown, Output = unknown> {
  /** @param targets The nodes by slot. The map changes when a node restarts. */
  startClients(
    setup: ClientSetup,
    history: HistoryFile<Input, Output>,
    targets: ReadonlyMap<number, ClientTarget>,
  ): RunningClients;
  checkHistory(operations: readonly Operation<Input, Output>[], limits: CheckLimits): HistoryReport;
  /** Returns the final states, which must be equal. It is called again while it throws anything but a `Failure`. */
  readReplicas(cluster: Cluster): Promise<readonly ReplicaReport[]>;
}

/** Loads only the packages that this workload needs. */
export async function loadWorkload(name: WorkloadChoice): Promise<Workload> {
  return (await import(`./${name}/workload.ts`)).workload;
}
