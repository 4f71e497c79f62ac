import { join } from 'node:path';
import { startNode } from 'zlayer-consensus';
import { OPERATION_MS, replicaOf, type StartReplica } from '../cluster/replica.ts';
import { digestOf, stateInMemory, stateOnDisk } from './chaos-state.ts';
import type { KeyInput } from './operations.ts';

export const startReplica: StartReplica<KeyInput> = async (options, { isStateOnDisk }) => {
  const state = isStateOnDisk ? stateOnDisk(join(options.directory, 'state')) : stateInMemory();
  const node = await startNode({ ...options, stateMachine: state.stateMachine });
  return {
    ...replicaOf(node),
    perform({ id, input, level }) {
      const reading = { consistency: level, timeoutMs: OPERATION_MS };
      switch (input.type) {
        case 'get':
          return node.read(() => state.get(input.key), reading);
        case 'list':
          return node.read(() => state.list(input.prefix), reading);
        default:
          return node.propose({ id, ...input }, { timeoutMs: OPERATION_MS });
      }
    },
    digest: () => ({ digest: digestOf(state), keys: state.list('').length }),
    ledger: () => state.ledger(),
  };
};
