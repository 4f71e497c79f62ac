/** A running cluster, for people. */
import type { ClusterStatus, MemberStatus } from '../telemetry/index.ts';
import { countOf, countText, headedTable, indented } from './layout.ts';

export function statusText(status: ClusterStatus): string {
  const { clusterName, nodeId, term, leader, health } = status;
  const leads = leader === null ? 'nobody leads' : `node ${leader.id} leads`;
  const reasons = health.reasons.map(({ code, message }) => `node ${nodeId} says ${code}: ${message}`);
  return [`${clusterName}: ${leads}, term ${term}${spareText(status)}`, ...reasons, '', membersText(status)].join('\n');
}

function spareText({ faultTolerance }: ClusterStatus): string {
  if (faultTolerance === null) {
    return '';
  }
  if (faultTolerance < 0) {
    return '; NO QUORUM, writes wait';
  }
  return faultTolerance === 0 ? '; NO further voter may fail' : `; ${countOf(faultTolerance, 'more voter')} may fail`;
}

export function membersText({ members, leader }: ClusterStatus): string {
  const rows = members.map((member) => [
    String(member.id),
    member.id === leader?.id ? `${member.role}, leads` : member.role,
    member.address,
    member.lag === null ? '?' : countText(member.lag),
    contactText(member),
  ]);
  return indented(headedTable(['node', 'role', 'address', 'entries behind', 'answers'], rows));
}

function contactText({ contactAgeMs, isReachable, isRecovering, isDrained }: MemberStatus): string {
  if (contactAgeMs === null) {
    return '? (the leader knows)';
  }
  if (isReachable !== true) {
    return `NOT for ${(contactAgeMs / 1000).toFixed(1)} s`;
  }
  if (isRecovering) {
    return 'yes, and it is recovering lost entries';
  }
  return isDrained ? 'yes, and it is drained: restart it' : 'yes';
}
