/** What a cluster that looks after its members changes next. */
import type { NodeId } from '../core/ids.ts';
import type { MembershipChange } from '../core/membership/change.ts';
import { isJoint, learnerIds } from '../core/membership/membership.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';
import type { MemberCondition } from './member-watch.ts';

/** When to change something; see `AutopilotOptions`. */
export interface AutopilotRules {
  readonly voters: number;
  readonly stableMs: number;
  readonly replaceAfterMs: number;
}

export interface NextChange {
  /** The member that gets a vote. */
  readonly promoted: NodeId;
  /** The node that is no member any more; `null` when there was room for one more voter. */
  readonly replaced: NodeId | null;
  readonly reason: string;
  readonly change: MembershipChange;
}

type Conditions = ReadonlyMap<NodeId, MemberCondition>;
type Picture = Pick<RaftMetrics, 'membership' | 'committedMembership' | 'draining' | 'replication'>;

/**
 * One change at a time, and only with a learner that is well at hand: so there are never fewer voters that answer than
 * before. `null` when there is nothing to do, or nobody to do it with.
 */
export function nextChange(
  { membership, committedMembership, draining, replication }: Picture,
  conditions: Conditions,
  { voters, stableMs, replaceAfterMs }: AutopilotRules,
  nowMs: number,
): NextChange | null {
  const { logId, membership: members } = membership;
  if (logId.index !== committedMembership.logId.index || isJoint(members)) {
    return null;
  }
  const forMs = (id: NodeId): number => nowMs - (conditions.get(id)?.sinceMs ?? nowMs);
  const longest = (ids: readonly NodeId[], condition: MemberCondition['condition'], atLeastMs: number): NodeId | null =>
    ids
      .filter((id) => conditions.get(id)?.condition === condition && forMs(id) >= atLeastMs)
      .sort((a, b) => forMs(b) - forMs(a) || a - b)[0] ?? null;
  // A vote is for a node that holds the entry that made it a member.
  const standbys = learnerIds(members).filter(
    (id) => !draining.includes(id) && (replication?.get(id)?.matchIndex ?? 0) >= logId.index,
  );
  const promoted = longest(standbys, 'well', stableMs);
  if (promoted === null) {
    return null;
  }
  const current = members.configs[0] ?? [];
  const standby = `learner ${promoted} has been well for ${Math.round(forMs(promoted) / 1000)} s`;
  const promote = { type: 'add-voter-ids', ids: [promoted] } as const;
  const replaced = longest(current, 'silent', replaceAfterMs);
  if (replaced !== null) {
    const reason = `voter ${replaced} has been silent for ${Math.round(forMs(replaced) / 1000)} s, and ${standby}`;
    const change = { type: 'batch', changes: [promote, { type: 'remove-voters', ids: [replaced] }] } as const;
    return { promoted, replaced, reason, change };
  }
  if (current.length >= voters) {
    return null;
  }
  const reason = `${standby}, and ${current.length} of ${voters} voters are there`;
  return { promoted, replaced: null, reason, change: promote };
}
