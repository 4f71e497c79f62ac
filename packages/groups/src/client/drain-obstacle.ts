/** Explains a drain that makes no progress. A replica can move only while its group has a quorum. */

import type { NodeId } from 'zlayer-consensus';
import { type GroupName, labelOf } from '../catalogue/names.ts';
import type { GroupsStatus, HostStatus } from '../status/status.ts';
import type { Location } from './protocol.ts';

export interface DrainObstacle {
  readonly problem: string;
  /** The most replicas of the host that it can affect. */
  readonly replicaCountMax: number;
}

/** Returns null unless a group without a quorum may have a replica on the host. */
export async function findDrainObstacle(
  hostId: NodeId,
  { hosts, groups, unavailableCount }: GroupsStatus,
  locate: (name: GroupName) => Promise<Location | null>,
): Promise<DrainObstacle | null> {
  const named = (groups?.unhealthy ?? []).filter(({ reason }) => reason === 'no-quorum');
  const locations = await Promise.all(named.map(({ kind, key }) => locate({ kind, key })));
  const addressesOf = (some: readonly HostStatus[]): Set<string | null> => new Set(some.map(({ address }) => address));
  const drained = addressesOf(hosts.filter(({ id }) => id === hostId));
  const down = addressesOf(hosts.filter(({ isReachable }) => !isReachable));
  // A location omits lost replicas, which this host may have. So a group is ruled out only if other hosts are the cause.
  const isElsewhere = (addresses: readonly string[] = []): boolean => {
    const isMajorityDown = 2 * addresses.filter((address) => down.has(address)).length > addresses.length;
    return isMajorityDown && !drained.has(null) && !addresses.some((address) => drained.has(address));
  };
  const own = named.filter((_, index) => !isElsewhere(locations[index]?.addresses));
  if (own.length === 0) {
    return null;
  }
  // The status names only the first groups.
  const unnamedCount = Math.max(0, unavailableCount - named.length);
  const more = unnamedCount > 0 ? ` and up to ${unnamedCount} more` : '';
  return {
    problem:
      `the replicas of groups without a quorum cannot move: ${own.map(labelOf).join(', ')}${more}. Restart their hosts, ` +
      'or follow "Recovering a group" in docs/operations/groups.md',
    replicaCountMax: own.length + unnamedCount,
  };
}
