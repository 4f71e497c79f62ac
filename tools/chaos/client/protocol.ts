/** The operations that clients send to nodes, and the commands that control the client process. */
import type { WorkloadChoice } from '../cli/arguments.ts';

export type ReadLevel = 'linearizable' | 'lease';

/** The body of a request. */
export interface OperationRequest<Input = unknown> {
  /** Unique within the run. */
  readonly id: number;
  readonly input: Input;
  /** Used by reads only. */
  readonly level: ReadLevel;
}

/** The body of a response. */
export type OperationResponse =
  | { readonly type: 'ok'; readonly output: unknown }
  | { readonly type: 'error'; readonly code: string; readonly retry: string; readonly message: string };

export interface ClientTarget {
  readonly slot: number;
  readonly nodeId: number;
  readonly host: string;
  readonly port: number;
}

export interface ClientSetup {
  readonly workload: WorkloadChoice;
  readonly run: string;
  readonly seed: number;
  readonly clients: number;
  readonly ratePerSecond: number;
  readonly historyFile: string;
  /** The peer addresses of the nodes. */
  readonly endpoints: readonly string[];
}

export interface OperationCounts {
  readonly ok: number;
  readonly failed: number;
  readonly unknown: number;
}

export interface RunningClients {
  readonly counts: OperationCounts;
  stop(): Promise<void>;
  /** Runs the final operations through the node in this slot. Resolves with `null`, or with the reason for a failure. */
  readAll(slot: number): Promise<string | null>;
}

export type ClientCommands = {
  /** Starts the clients. Returns the `monotonicMs` value that is time 0 in the history. */
  readonly start: { readonly params: ClientSetup; readonly result: { readonly originMs: number } };
  /** Updates the address of a node. */
  readonly target: { readonly params: ClientTarget; readonly result: null };
  readonly counts: { readonly params: null; readonly result: OperationCounts };
  /** Stops the clients after their operations in flight have ended. */
  readonly stop: { readonly params: null; readonly result: OperationCounts };
  /** Reads every key linearizably through this node, and records the reads in the history. */
  readonly 'read-all': {
    readonly params: { readonly slot: number };
    readonly result: string | null;
  };
};
