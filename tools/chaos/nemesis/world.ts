/** The interface of a nemesis, and the selection of its victims. */
import type { Cluster } from '../cluster/cluster.ts';
import type { Member } from '../cluster/member.ts';
import type { ClusterNetwork } from '../network/cluster-network.ts';
import type { Launcher } from '../support/launch.ts';
import type { PlannedFault } from './fault.ts';

export interface World {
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
  setOffset(place: number, offsetSeconds: number): Promise<void>;
}

/** An active fault. */
export interface OngoingFault {
  /** A description of the fault and its victims. */
  readonly what: string;
  /** Reverts the fault. It is called exactly once, even if the run is aborted. */
  end(): Promise<void>;
}

/** Starts a fault, or resolves with `null` if no node is available. The caller ends the fault after `holdMs`. */
export type Nemesis = (fault: PlannedFault, world: World) => Promise<OngoingFault | null>;

/** Formats members as `node 1` or `nodes 1, 2`. */
export function names(members: readonly Member[]): string {
  const ids = members.map(({ nodeId }) => nodeId).join(', ');
  return `${members.length === 1 ? 'node' : 'nodes'} ${ids}`;
}
