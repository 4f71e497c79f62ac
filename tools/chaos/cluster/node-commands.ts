/** The commands that a node process accepts, and their responses. */
import type { ConsensusConfig } from 'zlayer-consensus';
import type { WorkloadChoice } from '../cli/arguments.ts';

export interface NodeSetup {
  readonly nodeId: number;
  readonly directory: string;
  readonly isStateOnDisk: boolean;
  readonly workload: WorkloadChoice;
  readonly peerAddress: string;
  readonly peers: readonly string[];
  readonly peerHost: string;
  readonly peerPort: number;
  readonly clientHost: string;
  readonly clientPort: number;
  readonly config: Partial<ConsensusConfig>;
  /** The run ID. It is the auth token and part of every client URL, so that clients of other runs are rejected. */
  readonly run: string;
  /** For a database: the directory or the S3 endpoint of its backup, and the file from which a new cluster starts. */
  readonly backupLocation: string | undefined;
  readonly importFile: string | undefined;
}

export interface NodeStatus {
  readonly role: string;
  readonly term: number;
  readonly leaderId: number | null;
  readonly voterIds: readonly number[];
  readonly memberIds: readonly number[];
  readonly lastLogIndex: number;
  readonly appliedIndex: number;
  /** The peak memory use of the process. */
  readonly memoryMib: number;
}

/** A summary of a host's stored replicas and of its copy of the catalogue. */
export interface HostReport {
  /** The last LogId of each stored replica, by the ID of its group. */
  readonly stored: Readonly<Record<number, string>>;
  /** The groups that the catalogue lists for this host. */
  readonly listed: readonly number[];
  readonly awakeCount: number;
  readonly moveCount: number;
}

export type NodeCommands = {
  readonly start: {
    readonly params: NodeSetup;
    readonly result: { readonly peerPort: number; readonly clientPort: number };
  };
  readonly 'add-voter': {
    readonly params: { readonly nodeId: number; readonly address: string };
    readonly result: unknown;
  };
  readonly 'change-voters': { readonly params: { readonly nodeIds: readonly number[] }; readonly result: unknown };
  readonly remove: { readonly params: { readonly nodeId: number }; readonly result: unknown };
  readonly transfer: { readonly params: { readonly nodeId: number | null }; readonly result: unknown };
  readonly status: { readonly params: null; readonly result: NodeStatus };
  /** Performs a linearizable read. */
  readonly serve: { readonly params: { readonly timeoutMs: number }; readonly result: unknown };
  readonly digest: {
    readonly params: null;
    readonly result: { readonly appliedIndex: number; readonly digest: string; readonly keys: number };
  };
  /** Pairs of an operation ID and the number of times that write was applied; `null` if the workload has no ledger. */
  readonly ledger: { readonly params: null; readonly result: readonly (readonly [number, number])[] | null };
  /** Drains this host and no other. It does not wait for the moves. */
  readonly drain: { readonly params: { readonly nodeId: number }; readonly result: unknown };
  readonly report: { readonly params: null; readonly result: HostReport };
  /** Makes the process kill itself in its next async transaction, while it has the write lease. */
  readonly 'die-in-transaction': { readonly params: null; readonly result: unknown };
  /** Runs a variant of the fault `neighbour`, and responds when it is over. */
  readonly occupy: { readonly params: { readonly variant: string; readonly holdMs: number }; readonly result: unknown };
  readonly stop: { readonly params: null; readonly result: unknown };
};

/** The notification that a node sends when it stops with an error. */
export interface NodeStopped {
  readonly message: string;
}
