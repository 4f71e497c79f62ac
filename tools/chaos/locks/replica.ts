import { hash } from 'node:crypto';
import { join } from 'node:path';
import { startNode } from 'zlayer-consensus';
import { coordinate, diskStateMachine, memoryStateMachine } from 'zlayer-coordination/store';
import { replicaOf, type StartReplica } from '../cluster/replica.ts';

export const startReplica: StartReplica = async (options, { isStateOnDisk }) => {
  const state = isStateOnDisk
    ? diskStateMachine({ directory: join(options.directory, 'state') })
    : memoryStateMachine();
  const node = await startNode({ ...options, stateMachine: state });
  coordinate(node, state);
  return {
    ...replicaOf(node),
    digest() {
      const { keyValues, revision } = state.range({ type: 'range', key: new Uint8Array(1), end: new Uint8Array(1) });
      const content = JSON.stringify([revision, keyValues], (_, value) =>
        typeof value === 'bigint' ? `${value}` : value,
      );
      return { digest: hash('sha256', content).slice(0, 16), keys: keyValues.length };
    },
    // For this workload, the watch events in the history serve as the ledger.
    ledger: () => [],
  };
};
