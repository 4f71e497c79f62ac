/** Promotes healthy learners to voters and replaces voters that have failed, like HashiCorp's raft-autopilot. */

import { BackgroundTask } from '../base/background-task.ts';
import { ConfigError } from '../base/errors.ts';
import { COUNT, checkOptions, type OptionRules } from '../base/validation.ts';
import type { ClusterView, MemberView } from '../cluster/cluster-view.ts';
import type { LeaderPhase } from '../cluster/leader-work.ts';
import type { NodeId } from '../core/ids.ts';
import { isVoter, type MembershipChange, voterIds } from '../core/membership/membership.ts';
import type { ConsensusNode } from '../node/consensus-node.ts';
import { handleOf } from '../node/node-handle.ts';

/** The options of `startAutopilot`. Use the same values on all nodes. */
export interface AutopilotOptions {
  /** The desired number of voters, usually 3 or 5. Learners are promoted until it is reached. */
  readonly voters: number;
  /** How long a learner must have been reachable and caught up before it is promoted, in ms. Default 10,000. */
  readonly stableMs?: number | undefined;
  /**
   * How long a voter must have been unreachable before a learner replaces it, in ms. Default 600,000, which leaves a
   * machine enough time to reboot.
   */
  readonly replaceAfterMs?: number | undefined;
}

const OPTIONS: OptionRules<AutopilotOptions> = { voters: COUNT, stableMs: COUNT, replaceAfterMs: COUNT };

/**
 * Makes the node promote learners and replace failed voters whenever it is the leader. Each change emits a
 * `members-managed` event with its reason. A learner that runs with `autoPromote: false` is never promoted.
 * @param node - A running node. Start the autopilot on every node that may become the leader.
 * @param options - The desired number of voters, and the delays in ms.
 * @returns A function that stops the autopilot. It also stops with the node.
 * @throws ConfigError (`CONFIG`) if `voters` is missing or less than 1.
 */
export function startAutopilot(node: ConsensusNode<unknown, unknown>, options: AutopilotOptions): () => void {
  checkOptions('the autopilot', options, OPTIONS);
  const { voters, stableMs = 10_000, replaceAfterMs = 600_000 } = options;
  if (!(voters >= 1)) {
    throw new ConfigError([{ field: 'autopilot.voters', value: voters, rule: 'must be at least 1' }]);
  }
  const handle = handleOf(node);
  const { nodeId, config, clock, logger, events, stopSignal } = handle.env;
  let lastWarning: string | null = null;
  // A change usually fails because of another change or a new leader. The next attempt is planned from a new view.
  const task = new BackgroundTask(clock, (error) => {
    const message = `the autopilot could not change the members, and will retry: ${String(error)}`;
    if (message !== lastWarning && !stopSignal.aborted) {
      logger.warn({ nodeId, error }, message);
    }
    lastWarning = message;
  });
  const execute = async ({ change, promoted, replaced, reason }: AutopilotPlan): Promise<void> => {
    await handle.changeMembership(change, { timeoutMs: config.proposeTimeoutMs });
    lastWarning = null;
    events.emit({ type: 'members-managed', promoted, replaced, reason });
  };
  const update = (phase: LeaderPhase): void => {
    const view = phase === 'leading' ? handle.view() : null;
    const plan = view && planAutopilot(view, { voters, stableMs, replaceAfterMs });
    if (plan !== null) {
      task.run(() => execute(plan), config.electionTimeoutMaxMs);
    }
  };
  return handle.extend({ leaderJob: { update, isBusy: false } });
}

export interface AutopilotPlan {
  /** The learner that becomes a voter. */
  readonly promoted: NodeId;
  /** The voter that is removed; `null` if the cluster had too few voters. */
  readonly replaced: NodeId | null;
  readonly reason: string;
  readonly change: MembershipChange;
}

/**
 * Returns the next membership change, or `null`. Every change promotes a healthy learner, so the number of healthy
 * voters never decreases.
 */
export function planAutopilot(
  view: ClusterView,
  { voters, stableMs, replaceAfterMs }: Readonly<Record<keyof AutopilotOptions, number>>,
): AutopilotPlan | null {
  const { logId, membership } = view.membership;
  const members = view.members.toSorted((a, b) => b.healthAgeMs - a.healthAgeMs || a.id - b.id);
  const learner = members.find(
    ({ id, health, healthAgeMs, isDrained, matchIndex, report }) =>
      !isVoter(membership, id) &&
      report?.autoPromote === true &&
      health === 'healthy' &&
      healthAgeMs >= stableMs &&
      !isDrained &&
      // A voter must hold the entry that made it a member.
      matchIndex >= logId.index,
  );
  if (view.isChanging || learner === undefined) {
    return null;
  }
  const promote = { type: 'add-voter-ids', ids: [learner.id] } as const;
  const failed = members.find(
    ({ id, health, healthAgeMs }) =>
      isVoter(membership, id) && health === 'unreachable' && healthAgeMs >= replaceAfterMs,
  );
  if (failed !== undefined) {
    const reason = `voter ${describe(failed)}, and learner ${describe(learner)}`;
    const change = { type: 'batch', changes: [promote, { type: 'remove-voters', ids: [failed.id] }] } as const;
    return { promoted: learner.id, replaced: failed.id, reason, change };
  }
  const count = voterIds(membership).length;
  if (count >= voters) {
    return null;
  }
  const reason = `learner ${describe(learner)}, and the cluster has ${count} of ${voters} voters`;
  return { promoted: learner.id, replaced: null, reason, change: promote };
}

function describe({ id, health, healthAgeMs }: MemberView): string {
  return `${id} has been ${health} for ${Math.round(healthAgeMs / 1000)} s`;
}
