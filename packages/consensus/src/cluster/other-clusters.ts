/** What a node learns about its own cluster from how another one introduces itself. */
import type { Introduction, LocalIdentity } from '../ports/network.ts';

/**
 * Restoring one backup on several nodes, or recovering several survivors, makes as many clusters. Each of them looks well,
 * and takes writes that the others lack. `null` when there is no such thing here.
 */
export function secondCluster(own: LocalIdentity, found: Introduction, address: string): string | null {
  const { clusterId, clusterName } = own;
  const isOther = found.clusterId !== null && found.members.size > 0 && found.clusterId !== clusterId;
  if (clusterId === null || !isOther || found.clusterName !== clusterName) {
    return null;
  }
  return (
    `there are two clusters '${clusterName}': node ${found.nodeId} at ${address} is of ${found.clusterId}, node ` +
    `${own.nodeId} of ${clusterId}, and what one takes the other lacks. Decide which one is to stay, stop the nodes of the ` +
    'other, remove their data, and add them as new'
  );
}

/** Nobody tells a node that was removed while it was down. `null` when it is a member there, too. */
export function removal(own: LocalIdentity, found: Introduction, address: string): string | null {
  const { nodeId, instanceId, clusterId } = own;
  const isSame = clusterId !== null && found.clusterId === clusterId && found.members.size > 0;
  if (!isSame || found.members.get(nodeId) === instanceId) {
    return null;
  }
  const members = [...found.members.keys()].join(', ');
  const what = found.members.has(nodeId) ? `has node ${nodeId} with another store` : `has the members ${members}`;
  return (
    `the cluster ${what}, as node ${found.nodeId} at ${address} says: if this one was removed, stop its process, or add ` +
    'it again on the leader'
  );
}
