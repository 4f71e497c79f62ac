/** The interface of a nemesis, and the selection of its victims. */
import type { Cluster, Member } from '../cluster/cluster.ts';
import type { ClusterNetwork } from '../network/cluster-network.ts';
import type { Launcher } from '../support/launch.ts';
import type { PlannedFault } from './fault.ts';

export interface FaultContext {
  readonly cluster: Cluster;
  readonly network: ClusterNetwork;
  /** `null` if wall clocks cannot be changed in this run. */
  readonly clocks: Clocks | null;
  readonly launcher: Launcher;
  readonly logDirectory: string;
  /** The run ID, which is also the auth token of the nodes. */
  readonly run: string;
  /** Aborted when the fault phase ends. A long-running nemesis should then return early. */
  readonly signal: AbortSignal;
}

/** Sets the wall clock offset of the process in each slot. */
export interface Clocks {
  setOffset(slot: number, offsetSeconds: number): Promise<void>;
}

/** An active fault. */
export interface OngoingFault {
  /** A description of the fault and its victims. */
  readonly what: string;
  /** Reverts the fault. It is called exactly once, even if the run is aborted. */
  end(): Promise<void>;
}

/** Starts a fault, or resolves with `null` if no node is available. The caller ends the fault after `holdMs`. */
export type Nemesis = (fault: PlannedFault, context: FaultContext) => Promise<OngoingFault | null>;

/** Formats members as `node 1` or `nodes 1, 2`. */
export function names(members: readonly Member[]): string {
  const ids = members.map(({ nodeId }) => nodeId).join(', ');
  return `${members.length === 1 ? 'node' : 'nodes'} ${ids}`;
}

export interface VictimChoice {
  /** The maximum number of victims. Fewer are chosen if other nemeses have claimed nodes. */
  readonly count: number;
  readonly isLeaderFirst: boolean;
}

/** Returns how many victims the variant needs in a cluster of this size, and whether to start with the leader. */
export function victimChoice({ variant, strength }: PlannedFault, nodes: number): VictimChoice {
  const minority = Math.max(1, Math.floor((nodes - 1) / 2));
  switch (variant) {
    case 'leader':
      return { count: 1, isLeaderFirst: true };
    case 'minority':
      return { count: minority, isLeaderFirst: strength < 0.5 };
    case 'majority':
      return { count: Math.floor(nodes / 2) + 1, isLeaderFirst: strength < 0.5 };
    case 'all':
      return { count: nodes, isLeaderFirst: false };
    default:
      return { count: 1, isLeaderFirst: false };
  }
}

/** Returns all members in the planned order. With `isLeaderFirst`, the leader, if any, moves to the front. */
export async function inOrder(
  cluster: Cluster,
  { order }: PlannedFault,
  isLeaderFirst: boolean,
): Promise<readonly Member[]> {
  const members = order.flatMap((slot) => cluster.members[slot] ?? []);
  const leader = isLeaderFirst ? (await cluster.leader())?.member : undefined;
  return leader === undefined ? members : [leader, ...members.filter((member) => member !== leader)];
}

/** Claims running members. No other nemesis starts or stops them until they are released. */
export async function claimVictims(cluster: Cluster, fault: PlannedFault): Promise<readonly Member[]> {
  const { count, isLeaderFirst } = victimChoice(fault, cluster.members.length);
  const candidates = await inOrder(cluster, fault, isLeaderFirst);
  const victims = candidates.filter((member) => member.isUp && !member.isClaimed).slice(0, count);
  for (const victim of victims) {
    victim.isClaimed = true;
  }
  return victims;
}

export function release(members: readonly Member[]): void {
  for (const member of members) {
    member.isClaimed = false;
  }
}
