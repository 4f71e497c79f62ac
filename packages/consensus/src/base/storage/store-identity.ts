/** Ownership checks shared by all stores: a log belongs to one node, and snapshots and states belong to one log. */

import type { LogIndex } from '../../core/ids.ts';
import { IdentityError } from '../errors.ts';
import type { LogStoreOpenOptions, StoreIdentity } from '../ports/log-store.ts';

/**
 * Checks that a node is opening its own store.
 * @throws IdentityError if the store at `location` belongs to another node, or to a cluster with another name
 */
export function checkOwner(
  identity: StoreIdentity,
  { nodeId, clusterName }: LogStoreOpenOptions,
  location: string,
): void {
  if (identity.nodeId !== nodeId) {
    throw new IdentityError(
      `${location} belongs to node ${identity.nodeId}, not to node ${nodeId}: give every node its own storage`,
    );
  }
  if (identity.clusterName !== clusterName) {
    throw new IdentityError(
      `${location} belongs to node ${nodeId} in cluster '${identity.clusterName}', not in '${clusterName}': correct 'clusterName' or use other storage`,
      'cluster-name',
    );
  }
}

/**
 * Checks a change of a store's identity. The only change allowed is setting the cluster ID for the first time.
 * @throws IdentityError for any other change
 */
export function checkAdoption(current: StoreIdentity, next: StoreIdentity): void {
  const isSameStore =
    next.nodeId === current.nodeId &&
    next.instanceId === current.instanceId &&
    next.clusterName === current.clusterName;
  const changesCluster = current.clusterId !== null && next.clusterId !== current.clusterId;
  if (!isSameStore || changesCluster) {
    throw new IdentityError(
      `the store of node ${current.nodeId} (instance ${current.instanceId}, cluster ${current.clusterId}) cannot be reassigned to node ${next.nodeId} (instance ${next.instanceId}, cluster ${next.clusterId})`,
    );
  }
}

/**
 * The permanent name of a log store. Snapshots and on-disk states record it as their owner, because another log may
 * have different entries at the same indexes. The string is stored on disk, so its format must not change.
 */
export function storeName({ nodeId, clusterName, instanceId }: StoreIdentity): string {
  return `node ${nodeId} of cluster '${clusterName}', store ${instanceId}`;
}

/**
 * Checks the owner that is recorded in the snapshot or state at `location`.
 * @throws IdentityError if the owner is not this node's log store
 */
export function checkStoreOwner(owner: string, identity: StoreIdentity, location: string): void {
  const own = storeName(identity);
  if (owner === own) {
    return;
  }
  throw new IdentityError(
    `${location} belongs to ${owner === '' ? 'no node' : owner}, but the log belongs to ${own}: if the log is correct or was ` +
      `restored, remove ${location}; if the log was lost, delete this node's data and add it as a new node`,
  );
}

/**
 * Checks that a node whose log has not joined a cluster has applied nothing.
 * @throws IdentityError if a state or a snapshot contains applied entries, which means that the log was lost
 */
export function checkNewStore({ clusterId, nodeId }: StoreIdentity, appliedIndex: LogIndex): void {
  if (clusterId !== null || appliedIndex === 0) {
    return;
  }
  throw new IdentityError(
    `the log of node ${nodeId} is empty and belongs to no cluster, but a state or snapshot up to entry ${appliedIndex} exists: ` +
      "put the log back, or delete this node's data and add it as a new node",
  );
}
