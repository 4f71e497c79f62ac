/** Reads the members' reports for `version-upgrade.ts`: which request version all can take, and who prevents it. */

import { isDeepStrictEqual } from 'node:util';
import { AGREED_RULES_VERSION } from '../engine/apply/command-cursor.ts';
import type { ReplicatedState } from '../engine/apply/replicated-state.ts';
import type { ReportedBudget } from '../engine/due-upgrade.ts';
import type { ClusterView, MemberView } from './cluster-view.ts';
import { planVersion, type VersionPlan } from './policies.ts';

type Leader = Pick<ReplicatedState, 'version' | 'clusterVersion' | 'declaredUpTo'>;

/** Like `planVersion`, but the members must also declare the same as the leader. */
export function planRequestVersion(view: ClusterView, leader: Leader): VersionPlan {
  const plan = planVersion(view, leader.version);
  if (plan.type !== 'activate') {
    return plan;
  }
  const blockers = view.members.filter((member) => !declaresSame(member, leader, plan.version));
  if (blockers.length > 0) {
    return { type: 'blocked', blockers };
  }
  return awaitsUpgrade(leader, plan.version) ? { type: 'none' } : plan;
}

/** True if the activation of `version` has declarations, which the previous release could not read in the log. */
export function awaitsUpgrade(leader: Leader, version: number): boolean {
  return leader.declaredUpTo(version).length > 0 && leader.clusterVersion < AGREED_RULES_VERSION;
}

function declaresSame({ report }: MemberView, leader: Leader, upTo: number): boolean {
  const declared = report?.declarations?.filter(({ version }) => version > leader.version && version <= upTo) ?? [];
  return isDeepStrictEqual(declared, leader.declaredUpTo(upTo));
}

export function isBehind({ health, report }: MemberView): boolean {
  return health === 'lagging' || report?.isFarBehind === true;
}

export function reportedBudget({ members }: ClusterView): ReportedBudget {
  const bytes = Math.min(...members.map(({ report }) => report?.maxChangeBytes ?? Number.POSITIVE_INFINITY));
  return { bytes, isOfAll: members.every(({ report }) => report !== null) };
}

export function versionBlockedMessage(view: ClusterView, leader: Leader, blockers: readonly MemberView[]): string {
  const { version } = leader;
  const plan = planVersion(view, version);
  const causes = blockers.map((member) => {
    const { id, health, report } = member;
    if (health === 'unreachable' || report === null) {
      return `node ${id} is unreachable`;
    }
    if (plan.type === 'activate' && !declaresSame(member, leader, plan.version)) {
      return report.protocolVersion < AGREED_RULES_VERSION
        ? `node ${id} runs an earlier release of the library`
        : `node ${id} declares other indexes or defaults for version ${plan.version} than node ${view.leaderId}`;
    }
    return report.maxVersion > version
      ? `node ${id} is catching up`
      : `node ${id} supports only up to version ${report.maxVersion}`;
  });
  return `the cluster stays at request version ${version} because ${causes.join(', ')}: upgrade, restart or remove these members`;
}
