/**
 * Starts the Raft node and exposes its methods as handlers, which can be called from the same thread or another one.
 */
import {
  type AddLearnerOptions,
  type AddMemberOptions,
  type CallOptions,
  type ChangeMembershipOptions,
  type ConsensusNode,
  consoleLogger,
  type NodeId,
  type ReadOptions,
  type RemoveMemberOptions,
  resolveConfig,
  startNode,
} from 'zlayer-consensus';
import { handleOf } from 'zlayer-consensus/extension';
import { adaptLogger, releaseBuffer } from 'zlayer-consensus/toolkit';
import type { Point } from '../../backup/format.ts';
import { type BackupStatus, LogSource } from '../../backup/log-source.ts';
import type { ApplyOutcome } from '../../replica/replica.ts';
import { type CopyRequest, Donor, type DonorDeps, type Requester } from '../copy/donor.ts';
import { connectToDonors } from '../copy/donor-clients.ts';
import { InPlaceState, type NodeOptions } from '../copy/in-place-state.ts';
import { LeaseRenewer } from './lease-renewer.ts';
import { DATABASE_WARNINGS, databaseMetrics } from './monitoring.ts';
import type { RemoteFile } from './remote-file.ts';
import { type Handlers, serializeError } from './thread-rpc.ts';

/** Starts a node on `file` and returns its handlers. `onFatal` is called if the node stops with a fatal error. */
export async function startNodeOver(file: RemoteFile, options: NodeOptions, onFatal?: () => void): Promise<Handlers> {
  const stateMachine = new InPlaceState(file, {
    nodeId: options.id,
    directory: options.directory,
    config: resolveConfig(options.config),
    logger: adaptLogger(options.logger ?? consoleLogger),
    connect: (membership) => connectToDonors(options, membership),
  });
  options.signal?.addEventListener('abort', stateMachine.stop);
  let isOpen = false;
  const startupProblem = (): string | null =>
    isOpen ? null : `node ${options.id} is opening its database: wait for its import and its migrations`;
  // Unlike code after `startNode`, this runs before the node answers its first probe.
  const attach = <Node extends ConsensusNode<unknown, unknown>>(node: Node): Node => {
    handleOf(node).extend({ startupProblem });
    return node;
  };
  try {
    const node = await startNode<undefined, Uint8Array, ApplyOutcome>({
      ...options,
      ...withoutRawProposals(options),
      app: { instantiate: () => ({ stateMachine, attach }) },
    });
    const { handlers, lease, backup } = serveNode(node, { file, stateMachine, onFatal });
    handleOf(node).extend({ metrics: databaseMetrics(lease, backup) });
    return {
      ...handlers,
      markOpen() {
        isOpen = true;
      },
    };
  } finally {
    options.signal?.removeEventListener('abort', stateMachine.stop);
  }
}

export interface NodeParts extends Pick<DonorDeps, 'retain'> {
  readonly file: RemoteFile;
  readonly stateMachine: InPlaceState;
  readonly onFatal?: (() => void) | undefined;
}

/** Makes a node that has started serve copies and renew the write lease, until it stops. */
export function serveNode(
  node: ConsensusNode<Uint8Array, ApplyOutcome>,
  { file, stateMachine, retain, onFatal }: NodeParts,
): { readonly handlers: Handlers; readonly lease: LeaseRenewer; readonly backup: LogSource } {
  const handle = handleOf(node);
  handle.extend({ healthWarnings: DATABASE_WARNINGS });
  const donor = new Donor(file, { nodeId: node.nodeId, idleMs: handle.env.config.snapshotTimeoutMs, retain });
  node.onCall((request: CopyRequest & Requester) => donor.handle(request), { roleOf: () => 'peer' });
  const lease = new LeaseRenewer(node, { ...handle.env, health: handle.health });
  const backup = new LogSource(node);
  const onStop = (): void => {
    lease.stop();
    stateMachine.stop();
    donor.close();
    if (handle.stopped?.code === 'FATAL') {
      onFatal?.();
    }
  };
  if (node.signal.aborted) {
    onStop();
  } else {
    node.signal.addEventListener('abort', onStop);
  }
  return { handlers: nodeHandlers(node, lease, backup), lease, backup };
}

/** A request of this state machine consists of raw pages, with which a client could bypass every check of its SQL. */
function withoutRawProposals({ credentials, authorize = () => true }: NodeOptions): Pick<NodeOptions, 'authorize'> {
  return credentials === undefined || typeof authorize !== 'function'
    ? {}
    : { authorize: (identity, call) => call.method !== 'propose' && authorize(identity, call) };
}

function nodeHandlers(node: ConsensusNode<Uint8Array, ApplyOutcome>, lease: LeaseRenewer, backup: LogSource): Handlers {
  return {
    propose(_signal, entry: Uint8Array) {
      const applied = node.propose(entry);
      // `propose` has already encoded the entry.
      releaseBuffer(entry);
      return applied;
    },
    renewLease: (_signal, renewal: Uint8Array | null, limitMs: number) =>
      renewal === null || node.signal.aborted ? lease.stop() : lease.start(renewal, limitMs),
    // Lease reads are upgraded, because the lease could expire before the other thread reads the state.
    waitUntilFresh: (signal, { consistency = 'linearizable', ...options }: ReadOptions) =>
      node.read(() => undefined, {
        ...options,
        signal,
        consistency: consistency === 'lease' ? 'linearizable' : consistency,
      }),
    reportBackup: (_signal, status: BackupStatus) => backup.report(status),
    readForBackup: (_signal, from: Point, until: Point) => backup.read(from, until),
    clockOffsetForBackup: () => backup.clockOffsetMs(),
    health: () => node.health(),
    metrics: () => {
      const metrics = node.metrics();
      return {
        ...metrics,
        writeLeaseHeldMs: lease.heldMs,
        backupLagMs: backup.lagMs,
        stopped: metrics.stopped && serializeError(metrics.stopped),
      };
    },
    addLearner: (signal, nodeId: NodeId, address: string, options: AddLearnerOptions) =>
      node.addLearner(nodeId, address, { ...options, signal }),
    addVoter: (signal, nodeId: NodeId, address: string, options: AddMemberOptions) =>
      node.addVoter(nodeId, address, { ...options, signal }),
    changeMembership: (signal, voterIds: readonly NodeId[], options: ChangeMembershipOptions) =>
      node.changeMembership(voterIds, { ...options, signal }),
    removeMember: (signal, nodeId: NodeId, options: RemoveMemberOptions) =>
      node.removeMember(nodeId, { ...options, signal }),
    transferLeadership: (signal, to: NodeId | null, options: CallOptions) =>
      node.transferLeadership(to, { ...options, signal }),
    acceptLogLoss: (signal, options: CallOptions) => node.acceptLogLoss({ ...options, signal }),
    acceptClockJump: (signal, options: CallOptions) => node.acceptClockJump({ ...options, signal }),
    async shutdown() {
      await lease.release();
      await node.shutdown();
    },
  };
}
