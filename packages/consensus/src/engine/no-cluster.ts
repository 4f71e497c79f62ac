/** Does a node belong to a cluster? */
import { NoClusterError } from '../base/errors.ts';
import type { Group } from './group.ts';

/** `null` for a node that knows a membership, also one that it is no part of any more. */
export function noClusterError(group: Group): NoClusterError | null {
  return group.core.isInCluster ? null : new NoClusterError(group.status.nodeId);
}

/** Nobody elects a leader for such a node, and its empty state is nobody's. */
export function assertInCluster(group: Group): void {
  const error = noClusterError(group);
  if (error !== null) {
    throw error;
  }
}
