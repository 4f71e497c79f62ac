/** Promotes healthy learners to voters and replaces voters that have failed, like HashiCorp's raft-autopilot. */

import { BackgroundTask } from '../base/background-task.ts';
import { ConfigError } from '../base/errors.ts';
import { COUNT, checkOptions, type OptionRules, rule } from '../base/validation.ts';
import type { ClusterView, MemberView } from '../cluster/cluster-view.ts';
import type { LeaderPhase } from '../cluster/leader-work.ts';
import { isAvailable } from '../cluster/policies.ts';
import type { NodeId } from '../core/ids.ts';
import { isJoint, isVoter, type Membership, type MembershipChange, voterIds } from '../core/membership/membership.ts';
import type { ConsensusNode } from '../node/consensus-node.ts';
import { handleOf, type NodeHandle } from '../node/handles/node-handle.ts';

/** The options of `startAutopilot`. Use the same values on all nodes. */
export interface AutopilotOptions {
  /** The desired number of voters, usually 3 or 5. Learners are promoted until it is reached. */
  readonly voters: number;
  /** How long a learner must have been reachable and caught up before it is promoted, in ms. Default 10,000. */
  readonly stableMs?: number | undefined;
  /**
   * How long a voter must have been unreachable before a learner replaces it, in ms. Default 600,000, which gives a
   * machine enough time to reboot.
   */
  readonly replaceAfterMs?: number | undefined;
  /**
   * The addresses of the members that should vote. If a healthy learner is in this list and some voter is not, the two
   * swap roles. Default: the `peers` of `startNode`, and otherwise none.
   */
  readonly peers?: readonly string[] | undefined;
}

/** The options with their defaults. */
interface AutopilotConfig extends Readonly<Record<'voters' | 'stableMs' | 'replaceAfterMs', number>> {
  readonly peers: readonly string[];
}

const OPTIONS: OptionRules<AutopilotOptions> = {
  voters: COUNT,
  stableMs: COUNT,
  replaceAfterMs: COUNT,
  peers: rule('an array of addresses', Array.isArray),
};

/**
 * Makes the node promote learners and replace failed voters whenever it is the leader. Each change emits a
 * `members-managed` event with its reason. A learner that runs with `autoPromote: false` is never promoted.
 *
 * A starting learner that the leader is going to promote is not ready until it votes.
 * @param node - A running node. Start the autopilot on every node that may become the leader.
 * @param options - The desired number of voters, and the delays in ms.
 * @returns A function that stops the autopilot. It also stops with the node.
 * @throws ConfigError (`CONFIG`) if `voters` is missing or less than 1.
 * @throws TypeError if the node already runs an autopilot.
 */
export function startAutopilot(
  node: Pick<ConsensusNode<unknown, unknown>, 'raft'>,
  options: AutopilotOptions,
): () => void {
  checkOptions('startAutopilot', options, OPTIONS);
  const { voters, stableMs = 10_000, replaceAfterMs = 600_000, peers = [] } = options;
  const resolved = { voters, stableMs, replaceAfterMs, peers };
  const isVoterCountValid = voters >= 1;
  if (!isVoterCountValid) {
    throw new ConfigError([{ field: 'autopilot.voters', value: voters, rule: 'must be at least 1' }]);
  }
  const handle = handleOf(node);
  const { nodeId, config, clock, logger, events, stopSignal } = handle.env;
  let lastWarning: string | null = null;
  // A failed change is only logged. The usual cause is a concurrent change or a new leader, and the next attempt is
  // planned from the cluster's state at that time.
  const task = new BackgroundTask(clock, (error) => {
    const message = `the autopilot could not change the members, and will retry: ${String(error)}`;
    if (message !== lastWarning && !stopSignal.aborted) {
      logger.warn({ nodeId, error }, message);
    }
    lastWarning = message;
  });
  const execute = async ({ change, retain, promoted, replaced, reason }: AutopilotPlan): Promise<void> => {
    await handle.changeMembership(change, { timeoutMs: config.proposeTimeoutMs }, { retain });
    lastWarning = null;
    events.emit({ type: 'members-managed', promoted, replaced, reason });
  };
  const update = (phase: LeaderPhase): void => {
    const view = phase === 'leading' ? handle.view() : null;
    const plan = view && planAutopilot(view, resolved);
    if (plan !== null) {
      task.run(() => execute(plan), config.electionTimeoutMaxMs);
    }
  };
  return handle.extend({
    leaderJob: { update, isBusy: false },
    needsVoteOf: (id) => needsVoteOf(handle.status.membership.membership, id, resolved),
    startupProblem: () => promotionProblem(handle),
  });
}

/**
 * Returns the reason why a starting learner is not ready yet, or `null`. During a rolling restart, the next node is
 * stopped as soon as this node is ready, so this node must become a voter first.
 *
 * The exception is a *standby*: a learner that the leader does not plan to promote. The leader decides which learners
 * are standbys. If a learner decided from its own options, which may be newer than the leader's, it could wait forever
 * for a promotion.
 */
function promotionProblem({ env, status, isStandby }: NodeHandle): string | null {
  const { membership } = status.committedMembership;
  const isPromoted = isVoter(membership, env.nodeId) && !isJoint(membership);
  if (isStandby || isPromoted) {
    return null;
  }
  return `node ${env.nodeId} does not vote yet: wait until the leader promotes it, or keeps it as a standby`;
}

/** True if the cluster has too few voters, or if the learner is in `peers` and some voter is not. */
function needsVoteOf(membership: Membership, learner: NodeId, { voters, peers }: AutopilotConfig): boolean {
  const ids = voterIds(membership);
  const isPeer = peerTest(membership, peers);
  const shouldSwap = isPeer(learner) && !ids.every(isPeer);
  return ids.length < voters || shouldSwap;
}

function peerTest({ nodes }: Membership, peers: readonly string[]): (id: NodeId) => boolean {
  return (id) => peers.includes(nodes.get(id)?.addr ?? '');
}

export interface AutopilotPlan {
  /** The learner that becomes a voter. */
  readonly promoted: NodeId;
  /** The voter that loses its vote; `null` if the cluster had too few voters. */
  readonly replaced: NodeId | null;
  /** True if the replaced voter stays a learner. Otherwise it is removed. */
  readonly retain: boolean;
  readonly reason: string;
  readonly change: MembershipChange;
}

/**
 * Returns the next membership change, or `null`. Every change promotes an available learner, so the number of available
 * voters never decreases. A fenced voter, whose state differs from the majority's, is not removed for that reason,
 * because its state may be the correct one.
 */
export function planAutopilot(
  view: ClusterView,
  { voters, stableMs, replaceAfterMs, peers }: AutopilotConfig,
): AutopilotPlan | null {
  const { logId, membership } = view.membership;
  const members = view.members.toSorted((a, b) => b.healthAgeMs - a.healthAgeMs || a.id - b.id);
  const isPeer = peerTest(membership, peers);
  const learners = members.filter(isAvailable).filter(({ id, healthAgeMs, matchIndex, report }) => {
    const mayBePromoted = !isVoter(membership, id) && report?.autoPromote === true;
    const isStable = healthAgeMs >= stableMs;
    // The learner must have the latest membership entry, so that it knows that it is a member.
    const knowsMembership = matchIndex >= logId.index;
    return mayBePromoted && isStable && knowsMembership;
  });
  const learner = learners.find(({ id }) => isPeer(id)) ?? learners[0];
  if (view.isChanging || learner === undefined) {
    return null;
  }
  const promote = { type: 'add-voter-ids', ids: [learner.id] } as const;
  const replace = ({ id }: MemberView, retain: boolean, reason: string): AutopilotPlan => {
    const change = { type: 'batch', changes: [promote, { type: 'remove-voters', ids: [id] }] } as const;
    return { promoted: learner.id, replaced: id, retain, reason, change };
  };
  const failed = members.find(
    ({ id, health, healthAgeMs }) =>
      isVoter(membership, id) && health === 'unreachable' && healthAgeMs >= replaceAfterMs,
  );
  if (failed !== undefined) {
    return replace(failed, false, `voter ${describe(failed)}, and learner ${describe(learner)}`);
  }
  const count = voterIds(membership).length;
  if (count < voters) {
    const reason = `learner ${describe(learner)}, and the cluster has ${count} of ${voters} voters`;
    return { promoted: learner.id, replaced: null, retain: false, reason, change: promote };
  }
  // Replace a voter that is not in `peers` with a learner that is. Scaling the cluster down stops the members that are
  // not in `peers`, so they should not be voters.
  const substitutes = members.filter(({ id }) => isVoter(membership, id) && !isPeer(id));
  const substitute =
    substitutes.find((member) => !isAvailable(member)) ??
    substitutes.find(({ id }) => id !== view.leaderId) ??
    substitutes[0];
  if (substitute === undefined || !isPeer(learner.id)) {
    return null;
  }
  return replace(substitute, true, `learner ${describe(learner)} and is in peers, unlike voter ${substitute.id}`);
}

function describe({ id, health, healthAgeMs }: MemberView): string {
  return `${id} has been ${health} for ${Math.round(healthAgeMs / 1000)} s`;
}
