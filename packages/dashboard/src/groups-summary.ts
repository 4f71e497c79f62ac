/** Judges the health of the groups and their hosts. */
import type { GroupsStatus, HostStatus } from 'zlayer-groups';
import { literal } from './advice.ts';
import { formatCount, nameIds, plural } from './format.ts';
import type { Level, Summary } from './summary.ts';

/** @param status The status, or a sentence that explains why there is none. */
export function summarizeGroups(status: GroupsStatus | string): Summary {
  if (typeof status === 'string') {
    return { level: 'unknown', title: 'Groups: unknown', advice: literal(status) };
  }
  const { hosts, unavailableCount, underReplicatedCount, stuckCount, hasCatalogueLeader } = status;
  const findings = [
    status.restore ? describeRestore(status.restore) : false,
    unavailableCount > 0 &&
      `Calls to ${plural(unavailableCount, 'group')} fail without a quorum${nameUnavailable(status)}.`,
    (status.groups?.diverged.length ?? 0) > 0 && 'The states of some groups differ: stop any rollout, and see below.',
    underReplicatedCount > 0 && `Replicas are missing or differ in ${plural(underReplicatedCount, 'group')}.`,
    ...describeAbsentHosts(status),
    hosts.some(({ load }) => load !== null && load.failedCount > 0) && "Replicas have failed: see their host's log.",
    !hasCatalogueLeader && 'The catalogue has no leader, so groups cannot be created, deleted or moved.',
    status.needsCatalogueVoters && 'The catalogue has too few working voters to survive the failure of one.',
    hosts.some(({ hasSpace }) => !hasSpace) && 'A host is low on disk space.',
    stuckCount > 0 && `Timers or effects are stuck in ${plural(stuckCount, 'group')}.`,
  ].filter((finding) => finding !== false);
  const [level, verdict] = verdictOf(status);
  return { level, title: `Groups: ${verdict}`, advice: findings.join(' ') || 'Every host responds.' };
}

function verdictOf(status: GroupsStatus): readonly [Level, string] {
  const { health, unavailableCount, underReplicatedCount, stuckCount } = status;
  if (health === 'unavailable') {
    return ['bad', `${formatCount(unavailableCount)} unavailable`];
  }
  if (health === 'degraded') {
    return ['risk', underReplicatedCount > 0 ? `${formatCount(underReplicatedCount)} under-replicated` : 'degraded'];
  }
  return stuckCount > 0 ? ['risk', `${formatCount(stuckCount)} stuck`] : ['good', 'healthy'];
}

/** The number of groups that the summary names. The list of unhealthy groups has more. */
const NAMED_MAX = 3;

function nameUnavailable({ groups, unavailableCount }: GroupsStatus): string {
  const named = (groups?.unhealthy ?? []).filter(({ reason }) => reason === 'no-quorum').slice(0, NAMED_MAX);
  const names = literal(named.map(({ kind, key }) => `${kind}/${key}`).join(', '));
  const more = unavailableCount > named.length ? ` and ${formatCount(unavailableCount - named.length)} more` : '';
  return named.length === 0 ? '' : `: ${names}${more}`;
}

function describeAbsentHosts({ hosts, unavailableCount }: GroupsStatus): readonly string[] {
  const absent = hosts.filter(({ isReachable }) => !isReachable);
  if (unavailableCount === 0 || absent.length === 0) {
    return absent.map(describeAbsentHost);
  }
  // A replica cannot move without a quorum of its group, so a removal would not finish.
  const ids = absent.filter(({ address }) => address !== null).map(({ id }) => id);
  const recovery = 'follow "Recovering a group" in docs/operations/groups.md';
  return ids.length === 0
    ? [`Their hosts were removed: ${recovery}.`]
    : [`Restart ${nameIds('host', ids)}. If that is not possible, ${recovery} before you remove a host.`];
}

/** Follows "Adding, draining and replacing a host" in docs/operations/groups.md. */
function describeAbsentHost({ id, address, isDraining, replicaCount }: HostStatus): string {
  const replicas = plural(replicaCount, 'replica');
  const removal = `\`zlayer-consensus groups remove --id ${id}\``;
  if (address === null) {
    return `Host ${id} was removed, and the other hosts have yet to replace ${replicas}. If that number does not fall, add a host.`;
  }
  if (!isDraining) {
    return `Host ${id} does not respond: restart it. If it will not return, add a new host, and then run ${removal}.`;
  }
  return replicaCount > 0
    ? `Host ${id} does not respond, and is being drained of ${replicas}.`
    : `Host ${id} does not respond, and is drained. If it will not return, run ${removal}.`;
}

function describeRestore({ beganMs, kinds, replace }: NonNullable<GroupsStatus['restore']>): string {
  const writes = kinds.length === 0 ? '' : `, and writes to ${literal(kinds.join(', '))}`;
  const remedy = replace
    ? 'restore each key of its backup with --replace, and then run `zlayer-consensus groups abandon-restore`'
    : 'repeat it. If it cannot succeed, run `zlayer-consensus groups abandon-restore`';
  return `Since ${new Date(beganMs).toLocaleString()}, a restore pauses all timers and effects${writes}. If it was interrupted, ${remedy}.`;
}
