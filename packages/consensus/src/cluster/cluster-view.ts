/** How many voters may still fail, or be stopped, before writes stop. */
import type { ConsensusConfig } from '../config.ts';
import type { NodeId } from '../core/ids.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';

type Picture = Pick<RaftMetrics, 'id' | 'membership' | 'replication' | 'lastLogIndex' | 'draining'>;
type Limits = Pick<ConsensusConfig, 'electionTimeoutMinMs' | 'maxInSnapshotLogToKeep'>;

/**
 * How many more of the voters that answer may fail before writes stop; negative when they have. `null` on a node that
 * doesn't lead: it does not know who answers.
 */
export function faultTolerance(picture: Picture, limits: Limits): number | null {
  return spareAmong(picture, (id) => takesPart(picture, limits, id));
}

/**
 * Would writes go on at once if this member stopped now? The others that answer must be a majority, and no more than a
 * little behind; those that are about to be stopped themselves don't count. `null` on a node that doesn't lead.
 */
export function canStop(picture: Picture, limits: Limits, nodeId: NodeId): boolean | null {
  const { id: ownId, replication, lastLogIndex, draining } = picture;
  const isLevel = (id: NodeId): boolean =>
    id === ownId || lastLogIndex - (replication?.get(id)?.matchIndex ?? 0) <= limits.maxInSnapshotLogToKeep;
  const stays = (id: NodeId): boolean => id !== nodeId && !draining.includes(id);
  const spare = spareAmong(picture, (id) => stays(id) && takesPart(picture, limits, id) && isLevel(id));
  return spare === null ? null : spare >= 0;
}

/** Does it answer, and take entries? One that has lost some that it had confirmed gets no more. */
export function takesPart({ id: ownId, replication }: Picture, { electionTimeoutMinMs }: Limits, id: NodeId): boolean {
  const peer = replication?.get(id);
  return id === ownId || (peer !== undefined && peer.contactAgeMs < electionTimeoutMinMs && !peer.isRecovering);
}

/** How many of those that count are more than a majority needs, in each set of voters that decides. */
function spareAmong({ membership, replication }: Picture, counts: (id: NodeId) => boolean): number | null {
  if (replication === null) {
    return null;
  }
  const { configs } = membership.membership;
  return Math.min(...configs.map((voters) => voters.filter(counts).length - Math.floor(voters.length / 2) - 1));
}
