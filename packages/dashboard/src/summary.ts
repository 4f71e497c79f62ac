/** Summarizes the cluster's health in one sentence. */
import type { ClusterStatus, MemberStatus } from 'zlayer-consensus/operations';

export interface Summary {
  readonly level: 'good' | 'risk' | 'bad' | 'unknown';
  readonly title: string;
  readonly advice: string;
}

export function summarize(status: ClusterStatus, isAnswering: boolean): Summary {
  const { state, leader, faultTolerance, members, health, nodeId } = status;
  if (state === 'shutdown' || !isAnswering) {
    return {
      level: 'bad',
      title: `Node ${nodeId} ${state === 'shutdown' ? 'stopped' : 'is not responding'}`,
      advice: 'For the status of the cluster, open another node from the list below.',
    };
  }
  if (leader === null) {
    const advice =
      'Writes wait. An election takes a few seconds; if this persists, check that a majority of the voters is running.';
    return { level: 'bad', title: 'No leader', advice };
  }
  if (faultTolerance === null) {
    const advice = health.ready
      ? 'Only the leader knows the status of the other nodes.'
      : 'This node is not ready; see below.';
    return { level: health.ready ? 'unknown' : 'risk', title: `Node ${leader.id} leads`, advice };
  }
  const silent = members.filter(isSilent).map(({ id }) => id);
  const who =
    silent.length === 1 ? `Node ${silent[0]} is not responding.` : `Nodes ${silent.join(', ')} are not responding.`;
  const why = silent.length === 0 ? '' : `${who} `;
  if (faultTolerance < 0) {
    return { level: 'bad', title: 'No quorum', advice: `${why}Writes wait until a majority of the voters responds.` };
  }
  const voters = members.filter(({ role }) => role !== 'learner').length;
  if (faultTolerance === 0 && voters > 2) {
    return { level: 'risk', title: 'At risk', advice: `${why}Writes continue, but one more voter failure stops them.` };
  }
  const spare =
    faultTolerance === 0 ? 'None' : faultTolerance === 1 ? 'One more voter' : `${faultTolerance} more voters`;
  const isWell = silent.length === 0 && health.reasons.length === 0;
  const advice = `${why}${spare} may fail before writes stop.`;
  return { level: isWell ? 'good' : 'risk', title: isWell ? 'Healthy' : 'Degraded', advice };
}

/** Longer than any normal gap between heartbeats, in ms. */
const SILENT_MS = 3000;

export function isSilent({ isReachable, contactAgeMs }: MemberStatus): boolean {
  return isReachable === false || (contactAgeMs ?? 0) > SILENT_MS;
}
