/** A host whose groups hibernate between calls. The membership commands concern its catalogue. */
import { ConsensusError } from 'zlayer-consensus';
import { type Host, memoryKind, startHost } from 'zlayer-groups';
import type { ListInput } from '../../simulator/groups/list-model.ts';
import type { OperationRequest } from '../client/protocol.ts';
import { OPERATION_MS, replicaOf, type StartReplica } from '../cluster/replica.ts';

const kinds = {
  list: memoryKind({
    initialState: () => ({ text: '' }),
    apply: (state, item: string) => {
      state.text += item;
      return state.text;
    },
    query: ({ text }, _query: null) => text,
  }),
};

const CONFIG = { proposeTimeoutMs: OPERATION_MS, snapshotLogsSinceLast: 20, maxInSnapshotLogToKeep: 5 };

export const startReplica: StartReplica<ListInput> = async (options) => {
  const host = await startHost({ ...options, kinds, config: { ...options.config, ...CONFIG }, hibernateAfterMs: 5 });
  const { node, log, catalogue, replicas } = host.parts;
  return {
    ...replicaOf(node),
    stop: () => host.shutdown(),
    perform: (request) => call(host, request),
    beforeRemoval: (nodeId, timeoutMs) => host.drain(nodeId, { timeoutMs }),
    async drain(drained) {
      for (const { id, isDraining } of [...catalogue.state.hosts.values()]) {
        if (isDraining && id !== drained) {
          await host.undrain(id);
        }
      }
      await catalogue.setDraining(drained, true, catalogue.newDeadline());
    },
    report: () => ({
      stored: Object.fromEntries([...log.groups()].map((id) => [id, JSON.stringify(log.summary(id)?.lastLogId)])),
      listed: [...catalogue.state.groups.values()].flatMap((record) => (catalogue.ownReplica(record) ? record.id : [])),
      awakeCount: replicas.awake.size,
      moveCount: catalogue.state.moves.size,
    }),
  };
};

async function call(host: Host<typeof kinds>, { input, level }: OperationRequest<ListInput>): Promise<string> {
  const list = host.group('list', input.key);
  switch (input.type) {
    case 'append':
      return await list.propose(input.item);
    case 'read':
      return await list
        .query(null, { consistency: level })
        .catch((error) => (ConsensusError.is(error) && error.code === 'NO_GROUP' ? '' : Promise.reject(error)));
    case 'delete':
      return String(await host.delete('list', input.key));
  }
}
