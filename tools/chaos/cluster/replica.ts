/** What a workload runs in a node process. */
import type { ClusterNode, CommonNodeOptions, ConsensusNode } from 'zlayer-consensus';
import type { OperationRequest } from '../client/protocol.ts';
import type { NodeCommands, NodeSetup } from './node-commands.ts';

/** Shorter than the client's timeout, so that the node usually reports the outcome itself. */
export const OPERATION_MS = 2000;

type AnyNode = ConsensusNode<unknown, unknown>;

/** The optional methods are the `NodeCommands` of the same names that only some workloads have. */
export interface Replica<Input = unknown> {
  readonly node: ClusterNode;
  /** Performs a linearizable read. */
  serve(timeoutMs: number): Promise<unknown>;
  stop(): Promise<void>;
  /** Runs the operation of a client. It rejects with a `ConsensusError` or an `OperationError`. */
  perform?(request: OperationRequest<Input>): Promise<unknown>;
  /** Runs before a member is removed. */
  beforeRemoval?(nodeId: number, timeoutMs: number): Promise<void>;
  digest?(): Omit<NodeCommands['digest']['result'], 'appliedIndex'>;
  ledger?(): NodeCommands['ledger']['result'];
  drain?(nodeId: number): Promise<void>;
  report?(): NodeCommands['report']['result'];
  dieInTransaction?(): void;
}

/** Resolves when the node is a member. */
export type StartReplica<Input = unknown> = (
  options: CommonNodeOptions & { readonly directory: string },
  setup: NodeSetup,
) => Promise<Replica<Input>>;

/** An error that faults can explain, but that is no `ConsensusError`. */
export class OperationError extends Error {
  readonly code: string;
  readonly retry: 'safe' | 'unsafe';

  constructor(code: string, retry: 'safe' | 'unsafe') {
    super(code);
    this.code = code;
    this.retry = retry;
  }
}

export function replicaOf(node: AnyNode): Pick<Replica, 'node' | 'serve' | 'stop'> {
  return { node, serve: (timeoutMs) => node.ensureLinearizable({ timeoutMs }), stop: () => node.shutdown() };
}
