/** Judges the health of each member and of the cluster. */
import type { AppStatus, ClusterStatus, MemberStatus, StatusUpdate } from 'zlayer-consensus/operations';
import { literal } from './advice.ts';
import { formatCount, formatDuration, nameIds, plural } from './format.ts';
import { hasCode } from './health-codes.ts';

export type Level = 'good' | 'risk' | 'bad' | 'unknown';

export interface Summary {
  readonly level: Level;
  readonly title: string;
  readonly advice: string;
}

const SERIOUSNESS: readonly Level[] = ['good', 'unknown', 'risk', 'bad'];

/** Returns the more serious summary, or `a` if both are equally serious. */
export function moreSerious(a: Summary, b: Summary): Summary {
  return SERIOUSNESS.indexOf(b.level) > SERIOUSNESS.indexOf(a.level) ? b : a;
}

const STATES = {
  unknown: { level: 'unknown', label: 'Unknown', phrase: null },
  unreachable: { level: 'bad', label: 'Unreachable', phrase: 'is not responding' },
  leaderless: { level: 'risk', label: 'No leader', phrase: null },
  diverged: { level: 'bad', label: 'Diverged', phrase: 'has diverged from the majority' },
  split: { level: 'bad', label: 'State disputed', phrase: 'has a state that no majority confirms' },
  drained: { level: 'risk', label: 'Drained', phrase: 'is drained and may stop' },
  draining: { level: 'risk', label: 'Draining', phrase: 'is waiting for permission to stop' },
  recovering: { level: 'risk', label: 'Recovering', phrase: 'is recovering lost entries' },
  installing: { level: 'risk', label: 'Receiving snapshot', phrase: 'is receiving a snapshot' },
  lagging: { level: 'risk', label: 'Catching up', phrase: 'is catching up' },
  warning: { level: 'risk', label: 'Needs attention', phrase: 'needs attention' },
  healthy: { level: 'good', label: 'Healthy', phrase: null },
} as const;

export interface MemberState {
  readonly name: keyof typeof STATES;
  readonly level: Level;
  readonly label: string;
  /**
   * The rest of a sentence that starts with the node's name, such as "is catching up". `null` if there is nothing to
   * report.
   */
  readonly phrase: string | null;
}

/** Returns the most serious state that applies to a member. */
export function stateOf({ health, isReachable, details, ...member }: MemberStatus): MemberState {
  const reasons = details?.reasons ?? [];
  // The fill of an index only reports its progress.
  const isProgress = hasCode('INDEX_FILLING');
  const conditions: readonly (readonly [MemberState['name'], boolean])[] = [
    ['unknown', health === null && isReachable === null],
    ['unreachable', health === 'unreachable' || isReachable === false],
    ['diverged', reasons.some(hasCode('STATE_DIVERGED', 'LOG_DIVERGED'))],
    ['split', reasons.some(hasCode('STATES_DIFFER'))],
    ['leaderless', health === null && reasons.some(hasCode('NO_LEADER'))],
    ['unknown', health === null],
    ['drained', member.isDrained],
    ['draining', reasons.some(hasCode('DRAINING'))],
    ['recovering', member.isRecovering],
    ['installing', member.isReceivingSnapshot],
    ['lagging', health === 'lagging' || reasons.some(hasCode('CATCHING_UP'))],
    ['warning', !reasons.every(isProgress)],
  ];
  const name = conditions.find(([, applies]) => applies)?.[0] ?? 'healthy';
  return { name, ...STATES[name] };
}

type Latest = Pick<StatusUpdate, 'status' | 'leader' | 'leaderError'>;

/**
 * True if the node has no leader and cannot reach some voters. The node's own status is then more useful than the last
 * status from a leader.
 */
export function isCutOff({ status, leaderError }: Latest): boolean {
  return leaderError !== null && status.members.some(({ isReachable }) => isReachable === false);
}

/** Summarizes the cluster's health. Uses the leader's status if it is current, and otherwise this node's own status. */
export function summarize({ status, leader, leaderError }: Latest, isAnswering: boolean): Summary {
  const { state, nodeId, health } = status;
  if (state === 'shutdown' || !isAnswering) {
    return {
      level: 'bad',
      title: `Node ${nodeId} ${state === 'shutdown' ? 'stopped' : 'is not responding'}`,
      advice: 'For the status of the cluster, open the dashboard of another node.',
    };
  }
  if (leader !== null && leaderError === null) {
    return summarizeCluster(leader.status);
  }
  if (health.reasons.some(hasCode('NO_CLUSTER', 'NOT_MEMBER'))) {
    return { level: 'unknown', title: 'Not a member', advice: `Node ${nodeId} does not belong to a cluster.` };
  }
  const noLeader = health.reasons.find(hasCode('NO_LEADER'))?.message;
  if (noLeader !== undefined && isCutOff({ status, leader, leaderError })) {
    const sentence = noLeader.replace(/^node/, 'Node');
    return { level: 'bad', title: 'No leader', advice: `Writes wait. ${sentence}.` };
  }
  if (status.leader === null || noLeader !== undefined) {
    const advice =
      `Writes through node ${nodeId} wait. An election takes a few seconds; if this persists, ` +
      'check that a majority of the voters is running and reachable.';
    return { level: 'bad', title: 'No leader', advice };
  }
  const advice = `Node ${nodeId} cannot get the status from node ${status.leader.id}: ${literal(leaderError ?? '')}`;
  return { level: 'risk', title: 'The leader is not responding', advice };
}

/**
 * The delay from which a timer is shown as late. A shorter delay is not reported, because the timer may be about to
 * commit, or the clocks may differ.
 */
const OVERDUE_MS = 10_000;

/** Returns how late the earliest timer is, or `null` if it is on time, is held, or may be waiting for its `graceMs`. */
export function overdueMs({ nextTimerMs, nextTimerHasGrace, hold = null }: AppStatus, nowMs: number): number | null {
  const lateMs = nextTimerMs === null || nextTimerHasGrace || hold !== null ? 0 : nowMs - nextTimerMs;
  return lateMs > OVERDUE_MS ? lateMs : null;
}

function appFindings({ app, atMs }: ClusterStatus): readonly string[] {
  if (app === null) {
    return [];
  }
  const effects = (['failing', 'dead'] as const).flatMap((stage) => {
    const count = app.effects.reduce((sum, effect) => sum + effect[stage], 0);
    return count === 0 ? [] : [`${formatCount(count)} ${stage}`];
  });
  const lateMs = overdueMs(app, atMs);
  return [
    lateMs !== null && `A timer is ${formatDuration(lateMs)} late.`,
    effects.length > 0 && `Effects: ${effects.join(', ')}.`,
  ].filter((finding) => finding !== false);
}

/** The maximum number of the members' problems, and of members with one warning, that the summary names. */
const NAMED_MAX = 4;

/** Returns a sentence for each member that has a problem. A warning is named once, with the members that report it. */
function memberFindings(members: readonly MemberStatus[]): readonly string[] {
  const findings: string[] = [];
  const idsByWarning = new Map<string, number[]>();
  for (const member of members) {
    const { name, phrase } = stateOf(member);
    if (name === 'warning') {
      for (const { code } of member.details?.reasons ?? []) {
        idsByWarning.set(code, [...(idsByWarning.get(code) ?? []), member.id]);
      }
    } else if (phrase !== null) {
      findings.push(`Node ${member.id} ${phrase}.`);
    }
  }
  for (const [code, ids] of idsByWarning) {
    findings.push(ids.length === 1 ? `Node ${ids[0]} reports ${code}.` : `${nameNodes(ids)} report ${code}.`);
  }
  const hiddenCount = findings.length - NAMED_MAX;
  return hiddenCount > 0 ? [...findings.slice(0, NAMED_MAX), `See below for ${hiddenCount} more.`] : findings;
}

function nameNodes(ids: readonly number[]): string {
  return ids.length > NAMED_MAX ? `${ids.length} nodes` : nameIds('Node', ids);
}

/** How long after its election a leader may be waiting for the voters' first confirmations. */
const NEW_LEADER_MS = 3000;

/** True if a new leader lacks a quorum only because it does not know the logs of the other voters yet. */
function awaitsConfirmations({ members, leaderSinceMs, atMs }: ClusterStatus): boolean {
  const voters = members.filter(({ role }) => role !== 'learner');
  const expected = voters.filter(({ health, lag, isReachable, isReceivingSnapshot, isRecovering }) => {
    const isUnconfirmed = health === 'lagging' && lag === null && !isReceivingSnapshot && !isRecovering;
    return isReachable !== false && (health === 'healthy' || isUnconfirmed);
  });
  const isNew = leaderSinceMs !== null && atMs - leaderSinceMs < NEW_LEADER_MS;
  return isNew && 2 * expected.length > voters.length;
}

function summarizeCluster(status: ClusterStatus): Summary {
  const { faultTolerance, members, health } = status;
  const troubled = members.map(stateOf).filter(({ phrase }) => phrase !== null);
  const findings = [...memberFindings(members), ...appFindings(status)];
  const verdict = (level: Level, title: string, outlook: string): Summary => ({
    level,
    title,
    advice: [...findings, outlook].join(' '),
  });
  if ((faultTolerance ?? 0) < 0) {
    if (awaitsConfirmations(status)) {
      const advice = `Node ${status.nodeId} has just been elected, and waits for the voters to confirm its first entry.`;
      return { level: 'unknown', title: 'New leader', advice };
    }
    return verdict('bad', 'No quorum', 'Writes wait until a majority of the voters responds and has caught up.');
  }
  if (health.reasons.some(hasCode('LOG_STALLED'))) {
    return verdict('bad', 'Writes are stalled', 'A majority responds, but nothing commits.');
  }
  const spare = faultTolerance ?? 0;
  const outlook =
    spare === 0
      ? 'One more voter failure can stop writes.'
      : `Writes survive the failure of ${plural(spare, 'voter')}.`;
  if (troubled.some(({ name }) => name === 'diverged' || name === 'split')) {
    return verdict('bad', 'Replicas differ', 'Stop any rollout, and see the messages below.');
  }
  if (status.isStateFull) {
    return verdict('bad', 'The state is full', 'Writes that grow the state are refused. See the messages below.');
  }
  const voterCount = members.filter(({ role }) => role !== 'learner').length;
  const couldTolerateFailure = voterCount > 2;
  if (spare === 0 && couldTolerateFailure) {
    return verdict('risk', 'At risk', outlook);
  }
  if (troubled.length > 0) {
    return verdict('risk', 'Degraded', outlook);
  }
  return findings.length > 0 ? verdict('risk', 'Needs attention', outlook) : verdict('good', 'Healthy', outlook);
}
