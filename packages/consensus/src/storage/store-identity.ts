/** The rules of ownership, shared by all log stores. */

import { IdentityError } from '../base/errors.ts';
import type { LogIndex } from '../core/ids.ts';
import type { LogStoreOpenOptions, StoreIdentity } from '../ports/log-store.ts';

/** @throws IdentityError when the store is that of another node or of a cluster of another name */
export function checkOwner(identity: StoreIdentity, { nodeId, clusterName }: LogStoreOpenOptions, place: string): void {
  if (identity.nodeId !== nodeId) {
    throw new IdentityError(
      `${place} belongs to node ${identity.nodeId}, not to node ${nodeId}: give every node a place of its own`,
    );
  }
  if (identity.clusterName !== clusterName) {
    throw new IdentityError(
      `${place} is that of node ${nodeId} in cluster '${identity.clusterName}', not in '${clusterName}': correct 'clusterName' or the place`,
      'cluster-name',
    );
  }
}

/**
 * A store changes its identity once: it adopts the id of its cluster.
 * @throws IdentityError for any other change
 */
export function checkAdoption(current: StoreIdentity, next: StoreIdentity): void {
  const isSame =
    next.nodeId === current.nodeId &&
    next.instanceId === current.instanceId &&
    next.clusterName === current.clusterName &&
    (current.clusterId === null || next.clusterId === current.clusterId);
  if (!isSame) {
    throw new IdentityError(
      `the store of node ${current.nodeId} (instance ${current.instanceId}, cluster ${current.clusterId}) can't become that of node ${next.nodeId} (instance ${next.instanceId}, cluster ${next.clusterId})`,
    );
  }
}

/**
 * A log store's permanent name. Snapshots and on-disk states carry it, because another log has different entries at the
 * same positions.
 */
export function storeName({ nodeId, clusterName, instanceId }: StoreIdentity): string {
  return `node ${nodeId} of cluster '${clusterName}', store ${instanceId}`;
}

/**
 * `owner` is the name that was found at `place`.
 * @throws IdentityError when that is another store than the node's log
 */
export function checkStoreOwner(owner: string, identity: StoreIdentity, place: string): void {
  const own = storeName(identity);
  if (owner === own) {
    return;
  }
  throw new IdentityError(
    `${place} was kept for ${owner === '' ? 'no node' : owner}, but the log is that of ${own}: if the log was restored or ` +
      `belongs here, remove ${place}; if the log was lost, remove all that this node has and add it as a new one`,
  );
}

/**
 * A log that joined no cluster yet is that of a new node, so that nothing can have been applied.
 * @throws IdentityError when a state or a snapshot says otherwise
 */
export function checkNewStore({ clusterId, nodeId }: StoreIdentity, appliedIndex: LogIndex): void {
  if (clusterId !== null || appliedIndex === 0) {
    return;
  }
  throw new IdentityError(
    `the log of node ${nodeId} is empty and of no cluster, but beside it lies a state or a snapshot up to entry ${appliedIndex}: ` +
      'put the log back, or remove all that this node has and add it as a new one',
  );
}
