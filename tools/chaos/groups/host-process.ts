/** A process with one real host, which makes the calls that the harness sends to it. */

import { ConsensusError, type NodeId } from 'zlayer-consensus';
import { type Host, memoryKind, startHost } from 'zlayer-groups';
import { notifyParent, serveRpc } from '../../shared/rpc.ts';
import type { ListInput } from '../../simulator/groups/list-model.ts';

export interface HostSetup {
  readonly id: NodeId;
  readonly peers: readonly string[];
  readonly directory: string;
  readonly authToken: string;
  readonly leaseReads: boolean;
}

/** `failed` means that the call had no effect. */
export type CallOutcome = { readonly type: 'ok'; readonly output: string } | { readonly type: 'failed' | 'unknown' };

/** A summary of a host's stored replicas and of its copy of the catalogue. */
export interface HostReport {
  /** The last LogId of each stored replica, by the ID of its group. */
  readonly stored: Readonly<Record<number, string>>;
  /** The groups that the catalogue lists for this host. */
  readonly listed: readonly number[];
  readonly awakeCount: number;
  readonly moveCount: number;
  /** Every replica that a move has created, as `group/generation`. */
  readonly moved: readonly string[];
}

export type HostCommands = {
  readonly start: { readonly params: HostSetup; readonly result: null };
  readonly call: { readonly params: ListInput & { readonly usesLease: boolean }; readonly result: CallOutcome };
  /** Drains this host and no other. It does not wait for the moves. */
  readonly drain: { readonly params: NodeId; readonly result: null };
  readonly report: { readonly params: null; readonly result: HostReport };
};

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

const CONFIG = {
  heartbeatIntervalMs: 100,
  electionTimeoutMinMs: 500,
  electionTimeoutMaxMs: 1000,
  proposeTimeoutMs: 4000,
  snapshotLogsSinceLast: 20,
  maxInSnapshotLogToKeep: 5,
};

let started: Host<typeof kinds> | null = null;

function running(): Host<typeof kinds> {
  if (started === null) {
    throw new Error('the host has not started');
  }
  return started;
}

function call(input: HostCommands['call']['params']): Promise<unknown> {
  const list = running().group('list', input.key);
  switch (input.type) {
    case 'append':
      return list.propose(input.item);
    case 'read':
      return list.query(null, { consistency: input.usesLease ? 'lease' : 'linearizable' });
    case 'delete':
      return running().delete('list', input.key);
  }
}

serveRpc<HostCommands>({
  async start({ leaseReads, ...setup }) {
    const config = { ...CONFIG, leaseReads };
    const address = setup.peers[setup.id - 1] ?? '';
    started = await startHost({ ...setup, address, kinds, config, logger: console, hibernateAfterMs: 5 });
    const { signal } = started;
    signal.addEventListener('abort', () => notifyParent(String(signal.reason)));
    return null;
  },
  async call(input) {
    try {
      return { type: 'ok', output: String((await call(input)) ?? '') };
    } catch (error) {
      if (ConsensusError.is(error) && error.code === 'NO_GROUP' && input.type === 'read') {
        return { type: 'ok', output: '' };
      }
      if (!ConsensusError.is(error) || error.retry === 'never') {
        throw error;
      }
      return { type: error.retry === 'safe' ? 'failed' : 'unknown' };
    }
  },
  async drain(drained) {
    const { catalogue } = running().parts;
    for (const { id, isDraining } of [...catalogue.state.hosts.values()]) {
      if (isDraining && id !== drained) {
        await running().undrain(id);
      }
    }
    await catalogue.setDraining(drained, true, catalogue.newDeadline());
    return null;
  },
  async report() {
    const { log, catalogue, replicas } = running().parts;
    const { groups, moves } = catalogue.state;
    const settled = [...groups.values()].filter(({ id }) => !moves.has(id));
    return {
      stored: Object.fromEntries([...log.groups()].map((id) => [id, JSON.stringify(log.summary(id)?.lastLogId)])),
      listed: [...groups.values()].flatMap((record) => (catalogue.ownReplica(record) ? record.id : [])),
      awakeCount: replicas.awake.size,
      moveCount: moves.size,
      moved: settled.flatMap(({ id, replicas: all }) =>
        all.flatMap(({ generation }) => (generation === id ? [] : `${id}/${generation}`)),
      ),
    };
  },
});
