/** The one sentence that somebody reads who was woken. */
import type { ClusterStatus, MemberStatus } from 'zlayer-consensus/operations';

export interface Verdict {
  readonly level: 'good' | 'risk' | 'bad' | 'unknown';
  readonly title: string;
  readonly advice: string;
}

export function verdictOf(status: ClusterStatus, isAnswering: boolean): Verdict {
  const { state, leader, faultTolerance, members, health, nodeId } = status;
  if (state === 'shutdown' || !isAnswering) {
    return {
      level: 'bad',
      title: `Node ${nodeId} ${state === 'shutdown' ? 'stopped' : 'does not answer'}`,
      advice: 'Look at another node, by its address below, for the rest of the cluster.',
    };
  }
  if (leader === null) {
    const advice = 'Writes wait. An election takes a few seconds; if it lasts, a majority of the voters must run.';
    return { level: 'bad', title: 'Nobody leads', advice };
  }
  if (faultTolerance === null) {
    const advice = health.ready ? 'The leader knows how the others are.' : 'This node serves nobody; see below.';
    return { level: health.ready ? 'unknown' : 'risk', title: `Node ${leader.id} leads`, advice };
  }
  const silent = members.filter(isSilent).map(({ id }) => id);
  const who = silent.length === 1 ? `Node ${silent[0]} does not answer.` : `Nodes ${silent.join(', ')} don't answer.`;
  const why = silent.length === 0 ? '' : `${who} `;
  if (faultTolerance < 0) {
    return { level: 'bad', title: 'No quorum', advice: `${why}Writes wait until a majority of the voters does.` };
  }
  const voters = members.filter(({ role }) => role !== 'learner').length;
  if (faultTolerance === 0 && voters > 2) {
    return { level: 'risk', title: 'At risk', advice: `${why}Writes go on, but the next voter that fails stops them.` };
  }
  const spare =
    faultTolerance === 0 ? 'None' : faultTolerance === 1 ? 'One more voter' : `${faultTolerance} more voters`;
  const isWell = silent.length === 0 && health.reasons.length === 0;
  const advice = `${why}${spare} may fail before writes stop.`;
  return { level: isWell ? 'good' : 'risk', title: isWell ? 'Healthy' : 'Writes go on', advice };
}

/** Longer than any pause between two heartbeats, ms. */
const SILENT_MS = 3000;

export function isSilent({ isReachable, contactAgeMs }: MemberStatus): boolean {
  return isReachable === false || (contactAgeMs ?? 0) > SILENT_MS;
}
