/** Explains the removal of a member: what it does to the quorum, and when to choose it. */
import type { ClusterStatus, MemberStatus } from 'zlayer-consensus/operations';
import { literal } from './advice.ts';
import { nameIds, plural } from './format.ts';

/** Describes the voters that would be left. As in `faultTolerance`, only those that the cluster can rely on count. */
export function describeRemoval({ id, role }: MemberStatus, { members }: ClusterStatus): string {
  const voters = members.filter((each) => each.role !== 'learner' && each.id !== id);
  const outlook = role === 'learner' ? 'The voters stay the same.' : describeVoters(voters);
  return `${outlook} Stop the process of node ${id} afterwards. It can be added again later, with its data or without.`;
}

function describeVoters(voters: readonly MemberStatus[]): string {
  const down = voters.filter(({ health }) => health === 'unreachable');
  const unfit = voters.filter((voter) => !down.includes(voter) && !isAvailable(voter));
  const left = `That leaves ${plural(voters.length, 'voter')}`;
  const majority = Math.floor(voters.length / 2) + 1;
  const spare = voters.length - down.length - unfit.length - majority;
  const problems = [...clause(down, 'down'), ...clause(unfit, 'behind, drained or diverged')].join(' and ');
  if (problems === '') {
    return `${left}, of which ${spare || 'none'} may fail.`;
  }
  if (voters.length - down.length < majority) {
    return `${left}, but ${problems}. They would have no quorum, so the leader will refuse.`;
  }
  return `${left}, but ${problems}, so ${spare > 0 ? `only ${spare} more` : 'no further voter'} may fail.`;
}

function isAvailable({ health, isDrained, verdict }: MemberStatus): boolean {
  return health === 'healthy' && !isDrained && verdict !== 'fenced';
}

function clause(members: readonly MemberStatus[], state: string): readonly string[] {
  const ids = members.map(({ id }) => id);
  return ids.length === 0 ? [] : [`${nameIds('node', ids)} ${ids.length === 1 ? 'is' : 'are'} ${state}`];
}

/** Returns the cause and the remedy for a member that cannot report a reason itself. */
export function describeUnreachable({ id, connectionError }: MemberStatus, status: ClusterStatus): string {
  const cause = connectionError ?? `node ${id} does not respond, although no connection has failed`;
  const advice = `${literal(cause)}. Start its process, or read its log if it is running.`;
  // Removing a member needs a quorum. Without one, the summary has the advice.
  const hasQuorum = status.faultTolerance !== null && status.faultTolerance >= 0;
  if (!hasQuorum) {
    return advice;
  }
  // Whether a host can be removed depends on its groups.
  return status.isCatalogue
    ? `${advice} If it will not return, follow the advice on the groups above.`
    : `${advice} If its data is lost, replace it, beginning with \`zlayer-consensus remove --id ${id}\`.`;
}
