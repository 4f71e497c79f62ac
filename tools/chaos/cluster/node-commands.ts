/** The commands that a node process accepts, and their responses. */
import type { ConsensusConfig } from 'zlayer-consensus';
import type { WorkloadChoice } from '../cli/arguments.ts';

export interface NodeSetup {
  readonly nodeId: number;
  readonly directory: string;
  readonly isStateOnDisk: boolean;
  readonly workload: WorkloadChoice;
  readonly peerAddress: string;
  readonly peerHost: string;
  readonly peerPort: number;
  readonly clientHost: string;
  readonly clientPort: number;
  readonly config: Partial<ConsensusConfig>;
  /** The run ID. It is the auth token and part of every client URL, so that clients of other runs are rejected. */
  readonly run: string;
}

export interface NodeStatus {
  readonly role: string;
  readonly term: number;
  readonly leaderId: number | null;
  readonly voterIds: readonly number[];
  readonly memberIds: readonly number[];
  readonly lastLogIndex: number;
  readonly appliedIndex: number;
  readonly snapshotIndex: number;
  /** The peak memory use of the process. */
  readonly memoryMib: number;
  /** The reason why the node stopped, or `null` while it is running. */
  readonly stopped: string | null;
}

export type NodeCommands = {
  readonly start: {
    readonly params: NodeSetup;
    readonly result: { readonly peerPort: number; readonly clientPort: number };
  };
  readonly form: { readonly params: { readonly peers: readonly string[] }; readonly result: null };
  readonly 'add-voter': {
    readonly params: { readonly nodeId: number; readonly address: string };
    readonly result: null;
  };
  readonly 'change-voters': { readonly params: { readonly nodeIds: readonly number[] }; readonly result: null };
  readonly remove: { readonly params: { readonly nodeId: number }; readonly result: null };
  readonly transfer: { readonly params: { readonly nodeId: number | null }; readonly result: null };
  readonly status: { readonly params: null; readonly result: NodeStatus };
  /** Performs a linearizable read. */
  readonly serve: { readonly params: { readonly timeoutMs: number }; readonly result: { readonly readIndex: number } };
  readonly digest: {
    readonly params: null;
    readonly result: { readonly appliedIndex: number; readonly digest: string; readonly keys: number };
  };
  readonly ledger: { readonly params: null; readonly result: readonly (readonly [number, number])[] };
  readonly stop: { readonly params: null; readonly result: null };
};

/** The notification that a node sends when it stops with an error. */
export interface NodeStopped {
  readonly type: 'stopped';
  readonly code: string;
  readonly message: string;
}
