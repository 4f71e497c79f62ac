/** What the process of the clients can be told, and what it answers. */

export interface ClientTarget {
  readonly place: number;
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
    readonly params: { readonly place: number };
    readonly result: { readonly lists: number; readonly problem: string | null };
  };
};
