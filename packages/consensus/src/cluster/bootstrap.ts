/** Forms a cluster of this node alone. */

import type { Deadline } from '../base/deadline.ts';
import { AlreadyInitializedError, IdentityError, TimeoutError } from '../base/errors.ts';
import type { NodeId } from '../core/ids.ts';
import type { BasicNode, StoredMembership } from '../core/membership/membership.ts';
import { rejectionError } from '../engine/rejection-error.ts';
import type { Runtime } from '../engine/runtime.ts';
import { Wait } from '../node/wait.ts';
import type { LocalIdentity } from '../ports/network.ts';
import type { EarlierStore } from './identity.ts';
import { resolveNodes } from './members.ts';
import type { NodeInfo } from './node-info.ts';

/** The first step of a cluster: its identity, and its first membership. */

/** Between the instance id of the store in which a cluster id was made and its random part. */
const SEPARATOR = '/';

/**
 * Does this node belong to a cluster? A cluster id without anything else is one that it adopted from its leader; but
 * one that was made in this very store stems from an `initialize` that a crash cut short, and which may be repeated.
 */
export function isInitialized(runtime: Runtime): boolean {
  if (runtime.status.last.index > 0) {
    return true;
  }
  return runtime.context.identity.local.clusterId !== null && !isClusterIdLocal(runtime.context.identity.local);
}

/** Was the id of the cluster made in this very store? */
export function isClusterIdLocal({ clusterId, instanceId }: LocalIdentity): boolean {
  return clusterId?.startsWith(instanceId + SEPARATOR) === true;
}

/**
 * Forms a cluster. Everything is checked before the cluster gets its id, and that is durable before the first entry is
 * written: no node is ever part of a cluster that it could not name.
 */
export async function initialize(
  runtime: Runtime,
  nodes: ReadonlyMap<NodeId, NodeInfo>,
  budget: Deadline,
): Promise<StoredMembership> {
  const { nodeId } = runtime.context;
  requireNew(runtime);
  if (!nodes.has(nodeId)) {
    throw notAmong(nodeId, [...nodes.keys()]);
  }
  return await formCluster(runtime, await resolveNodes(runtime, nodes, budget), budget);
}

/** With members whose stores are known. */
export async function formCluster(
  runtime: Runtime,
  members: ReadonlyMap<NodeId, BasicNode>,
  budget: Deadline,
): Promise<StoredMembership> {
  budget.signal?.throwIfAborted();
  // A cluster may have called this node meanwhile.
  requireNew(runtime);
  const { random } = runtime.context;
  const { instanceId, clusterId } = runtime.context.identity.local;
  if (clusterId === null) {
    await runtime.context.identity.join(`${instanceId}${SEPARATOR}${random.uniqueId()}`);
  }
  runtime.assertRunning();
  return await runtime.group.changes.initialize(members, budget.rest);
}

function requireNew(runtime: Runtime): void {
  runtime.assertRunning();
  if (isInitialized(runtime)) {
    const { last, term } = runtime.status;
    throw new AlreadyInitializedError(runtime.context.nodeId, last, term);
  }
  const { earlierStore } = runtime.context.identity;
  if (earlierStore !== null) {
    throw lostStoreError(runtime, earlierStore);
  }
}

/** This node is new only because its data is gone: it must not form a second cluster beside its own. */
export function lostStoreError(runtime: Runtime, earlier: EarlierStore): IdentityError {
  const { nodeId, address } = runtime.context;
  return new IdentityError(
    `node ${nodeId} is a member of cluster ${earlier.clusterId} with store ${earlier.instanceId}, but runs with the new store ` +
      `${runtime.context.identity.local.instanceId}: its data was lost or exchanged. Give it its own data back, or replace it: on the ` +
      `leader of that cluster call removeMember(${nodeId}), then addVoter(${nodeId}, '${address}')`,
    'data-lost',
  );
}

function notAmong(ownId: NodeId, ids: readonly NodeId[]): Error {
  const membership = { configs: [ids], nodes: new Map(), retainRemoved: false };
  return rejectionError({ code: 'not-in-members', nodeId: ownId, membership }, ownId);
}

/** Resolves when the node leads. A call that finds an earlier one under way, or given up, goes on with it. */
export async function bootstrap(runtime: Runtime, own: NodeInfo, budget: Deadline): Promise<void> {
  const { nodeId } = runtime.context;
  try {
    await initialize(runtime, new Map([[nodeId, own]]), budget);
  } catch (error) {
    if (!(error instanceof AlreadyInitializedError && isBeingFormed(runtime))) {
      throw error;
    }
  }
  try {
    await new Wait(runtime, budget.rest).metrics(
      ({ state, currentTerm, lastApplied }) => state === 'leader' && lastApplied.term === currentTerm,
      'the first leadership',
    );
  } catch (error) {
    const outcome = 'the cluster is formed and this node goes on electing itself';
    if (error instanceof TimeoutError) {
      throw new TimeoutError('bootstrap', budget.timeoutMs, outcome);
    }
    throw budget.afterChange(error, outcome);
  }
}

/** The first membership, of this node alone, is written or about to be, and nobody has led yet. */
function isBeingFormed(runtime: Runtime): boolean {
  const { nodes } = runtime.status.membership.membership;
  const isAlone = nodes.size === 1 && nodes.has(runtime.context.nodeId);
  return isAlone && isClusterIdLocal(runtime.context.identity.local) && runtime.appliedLogId.term === 0;
}
