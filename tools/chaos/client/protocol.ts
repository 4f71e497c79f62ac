/** The operations that clients send to nodes, and the commands that control the client process. */
import type { Value } from '../cluster/chaos-state.ts';

/** The input of the key-value model of the checker. */
export type ClientInput =
  | { readonly type: 'get'; readonly key: string }
  | { readonly type: 'put'; readonly key: string; readonly value: Value }
  | { readonly type: 'delete'; readonly key: string }
  | { readonly type: 'cas'; readonly key: string; readonly from: Value; readonly to: Value }
  | { readonly type: 'list'; readonly prefix: string };

export type ClientOutput = Value | readonly (readonly [string, Value])[];

export type ReadLevel = 'linearizable' | 'lease';

/** The body of a request. */
export interface OperationRequest {
  /** Unique within the run. */
  readonly id: number;
  readonly input: ClientInput;
  /** Used by reads only. */
  readonly level: ReadLevel;
}

/** The body of a response. */
export type OperationResponse =
  | { readonly type: 'ok'; readonly output: ClientOutput }
  | { readonly type: 'error'; readonly code: string; readonly retry: string; readonly message: string };

export function isRead({ type }: ClientInput): boolean {
  return type === 'get' || type === 'list';
}

export interface ClientTarget {
  readonly slot: number;
  readonly nodeId: number;
  readonly host: string;
  readonly port: number;
}

export interface ClientSetup {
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
    readonly result: { readonly lists: number; readonly problem: string | null };
  };
};
