/** What a node of the run replicates, started as the workload needs it, and looked into at the end. */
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
  /** For clients that speak to the process, and not to the cluster. */
  readonly service: RequestListener;
  /** `digest` is equal for equal states, and for practical purposes only for those. */
  readonly look: () => { readonly digest: string; readonly keys: number };
  /** Of every write: how often it was applied, by the number of its call. */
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

/** Clients reach the keys as those of an application do: through the port for peers. */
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
    // What was written with the lock is seen by a watch, which lies in the history.
    ledger: () => [],
  };
}
