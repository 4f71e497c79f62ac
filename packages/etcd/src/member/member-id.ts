/** Derives member and cluster IDs deterministically. etcd's tools display them in hexadecimal. */
import { createHash } from 'node:crypto';

/**
 * Derives a member's node ID from its name. For an initial member, this is also its ID in etcd's member list. The ID
 * has 48 bits and is never 0. Among nine members, the chance of a collision is about 1 in 10^13. Initial members whose
 * IDs collide keep waiting and never create the cluster.
 */
export function memberIdOf(name: string): number {
  return Math.max(1, createHash('sha256').update(name).digest().readUIntBE(0, 6));
}

/** Derives etcd's 64-bit cluster ID from the ID that the cluster received at bootstrap. */
export function clusterIdOf(clusterId: string): bigint {
  return createHash('sha256').update(clusterId).digest().readBigUInt64BE(0);
}
