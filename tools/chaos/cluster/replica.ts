/** Starts a node with the state machine of the workload, and serves client operations at `POST /RUN/NODE`. */
import { createHash } from 'node:crypto';
import type { RequestListener } from 'node:http';
import type { ConsensusNode, ConsensusNodeBuilder, DurableStorage } from 'zlayer-consensus';
import type { Network } from 'zlayer-consensus/ports';
import { coordinate, diskStateMachine, memoryStateMachine } from 'zlayer-coordination';
import { digestOf, stateInMemory, stateOnDisk } from './chaos-state.ts';
import type { NodeSetup } from './node-commands.ts';
import { operationService } from './operation-service.ts';

export interface Replica {
  readonly node: ConsensusNode<unknown, unknown>;
  /** Handles HTTP requests from clients of the `keys` workload. */
  readonly service: RequestListener;
  /** Returns a hash of the state and the number of keys, for comparing replicas. */
  readonly look: () => { readonly digest: string; readonly keys: number };
  /** Returns pairs of an operation ID and the number of times that write was applied. */
  readonly ledger: () => readonly (readonly [number, number])[];
}

export interface ReplicaParts {
  readonly setup: NodeSetup;
  readonly builder: ConsensusNodeBuilder;
  readonly storage: DurableStorage;
  readonly network: Network;
}

export async function startReplica(parts: ReplicaParts): Promise<Replica> {
  return parts.setup.workload === 'locks' ? await startLocks(parts) : await startKeys(parts);
}

async function startKeys({ setup, builder, storage, network }: ReplicaParts): Promise<Replica> {
  const state = setup.isStateOnDisk ? stateOnDisk(storage.stateDirectory) : stateInMemory();
  const node = await builder.buildWith(storage, state.stateMachine, network);
  return {
    node,
    service: operationService({ node, state, path: `/${setup.run}/${setup.nodeId}` }),
    look: () => ({ digest: digestOf(state), keys: state.list('').length }),
    ledger: () => state.ledger(),
  };
}

/** Lock clients connect through the peer port, as an application's clients do. */
async function startLocks({ setup, builder, storage, network }: ReplicaParts): Promise<Replica> {
  const state = setup.isStateOnDisk ? diskStateMachine({ directory: storage.stateDirectory }) : memoryStateMachine();
  const node = await builder.buildWith(storage, state, network);
  coordinate(node, state);
  return {
    node,
    service: (_, response) => response.writeHead(404).end(),
    look: () => {
      const everything = { type: 'range', key: new Uint8Array(1), end: new Uint8Array(1) } as const;
      const { keyValues, revision } = state.range(everything);
      const content = JSON.stringify([revision, keyValues], (_, value) =>
        typeof value === 'bigint' ? `${value}` : value,
      );
      return { digest: createHash('sha256').update(content).digest('hex').slice(0, 16), keys: keyValues.length };
    },
    // For this workload, the watch events in the history serve as the ledger.
    ledger: () => [],
  };
}
