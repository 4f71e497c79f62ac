/** Finds the groups that have fewer working replicas than they should. */

import type { NodeId } from 'zlayer-consensus';
import type { Timers } from 'zlayer-consensus/ports';
import type { Catalogue } from '../catalogue/catalogue.ts';
import { type GroupRecord, isLost, type ReplicaRecord } from '../catalogue/catalogue-state.ts';
import { isMajority } from '../catalogue/majority.ts';
import { inSteps, NOTABLE_MAX, top } from '../catalogue/scan.ts';
import type { UnhealthyGroup, UnhealthyReason } from './status.ts';

/** The problems that the hosts have reported. */
export interface Findings {
  /** For each host that is up, the error message of each of its failed replicas, by group ID. */
  readonly hosts: ReadonlyMap<NodeId, ReadonlyMap<number, string>>;
  /**
   * The groups that have a replica that is behind. They are reported as `behind`, unless they have a more severe
   * problem.
   */
  readonly unrepaired: ReadonlySet<number>;
  /** For each host, the groups whose replica there may have lost writes. */
  readonly incomplete: ReadonlyMap<NodeId, ReadonlySet<number>>;
  /** The `DivergedGroup.message` of each group whose states differ. */
  readonly diverged: ReadonlyMap<number, string>;
}

export interface UnhealthyGroups {
  /** The number of unhealthy groups, including the unavailable ones. */
  readonly underReplicatedCount: number;
  readonly unavailableCount: number;
  /** The most severe cases that `isVisible` accepts. */
  readonly examples: readonly UnhealthyGroup[];
}

/**
 * The reasons, from the least to the most severe. `failed` ranks above `unreachable`, so that the many groups of one
 * unreachable host do not push a failed replica off the list.
 */
const BY_SEVERITY: readonly UnhealthyReason[] = [
  'behind',
  'too-few',
  'unreachable',
  'lost',
  'corrupt',
  'failed',
  'diverged',
  'no-quorum',
];

/** Visits every group in the local copy of the catalogue. */
export async function findUnhealthyGroups(
  catalogue: Catalogue,
  findings: Findings,
  timers: Timers,
  isVisible: (group: UnhealthyGroup) => boolean | Promise<boolean>,
): Promise<UnhealthyGroups> {
  let underReplicatedCount = 0;
  let unavailableCount = 0;
  let examples: UnhealthyGroup[] = [];
  for await (const records of inSteps(catalogue.state.groups.values(), timers)) {
    const found = records.flatMap((record) => examine(catalogue, findings, record) ?? []);
    underReplicatedCount += found.length;
    unavailableCount += found.filter(({ reason, hasMostlyFailed }) => reason === 'no-quorum' || hasMostlyFailed).length;
    // `isVisible` calls the application, so it is asked only about groups that would be kept.
    for (const { hasMostlyFailed: _hasMostlyFailed, ...group } of found) {
      const last = examples[NOTABLE_MAX - 1];
      const wouldBeKept = last === undefined || severityOf(group) > severityOf(last);
      if (wouldBeKept && (await isVisible(group))) {
        examples = top([...examples, group], NOTABLE_MAX, severityOf);
      }
    }
  }
  return { underReplicatedCount, unavailableCount, examples };
}

/**
 * Returns a group's most severe problem, or `null` if it is healthy. `hasMostlyFailed` is set if the failed replicas
 * alone make the group unavailable.
 */
function examine(
  catalogue: Catalogue,
  findings: Findings,
  record: GroupRecord,
): (UnhealthyGroup & { readonly hasMostlyFailed?: true }) | null {
  const { hosts, unrepaired, incomplete } = findings;
  const { id, kind, key } = record;
  const problemOf = (replica: ReplicaRecord): UnhealthyReason | null => {
    if (isLost(catalogue.state, replica) || !catalogue.isMember(replica.host)) {
      return 'lost';
    }
    if (replica.isCorrupt === true) {
      return 'corrupt';
    }
    const failures = hosts.get(replica.host);
    if (failures === undefined) {
      return 'unreachable';
    }
    return failures.has(id) ? 'failed' : null;
  };
  // The replica that a move is adding is ignored, because it may have no data yet.
  const target = catalogue.state.moves.get(id)?.to;
  const voters = record.replicas.filter(({ host }) => host !== target);
  const problems = voters.flatMap((replica) => {
    const { host } = replica;
    const reason = problemOf(replica);
    return reason === null ? [] : { kind, key, reason, host, message: hosts.get(host)?.get(id) ?? null };
  });
  const tooFew: UnhealthyGroup = { kind, key, reason: 'too-few', host: null, message: null };
  const worst = top(problems, 1, severityOf)[0] ?? tooFew;
  // A group in which most replicas have failed is reported as `failed`, not `no-quorum`. The remedy for `no-quorum` is
  // a forced restore, which would not help here.
  const failedCount = problems.filter(({ reason }) => reason === 'failed').length;
  if (isMajority(failedCount, voters.length)) {
    return { ...worst, hasMostlyFailed: true };
  }
  const workingCount = voters.length - problems.length;
  if (!isMajority(workingCount, voters.length)) {
    return { ...worst, reason: 'no-quorum' };
  }
  // Suppose that A and B commit entry 10, B loses it, and A goes down. B and C must not elect a leader, which would
  // lack entry 10. So the vote of a replica that may have lost writes counts only if there are other voters, and all
  // vote.
  const doubtful = voters.filter((replica) => incomplete.get(replica.host)?.has(id) && problemOf(replica) === null);
  const mayBeUnanimous = problems.length === 0 && voters.length > 1;
  const mayElect = mayBeUnanimous || isMajority(workingCount - doubtful.length, voters.length);
  if (doubtful[0] !== undefined && !mayElect) {
    const { host } = doubtful[0];
    return { kind, key, reason: 'no-quorum', host, message: `the replica on host ${host} may have lost writes` };
  }
  const difference = findings.diverged.get(id);
  if (difference !== undefined) {
    return { kind, key, reason: 'diverged', host: null, message: difference };
  }
  if (workingCount < catalogue.replicationFactor) {
    return worst;
  }
  return unrepaired.has(id) ? { kind, key, reason: 'behind', host: null, message: null } : null;
}

function severityOf({ reason }: UnhealthyGroup): number {
  return BY_SEVERITY.indexOf(reason);
}
