/** A cluster that looks after its members: learners become voters, and take the place of voters that are gone. */
import { ConfigError } from '../base/errors.ts';
import { checkOptionNames, type OptionNames } from '../base/option-names.ts';
import type { NodeId } from '../core/ids.ts';
import type { MembershipChange } from '../core/membership/membership.ts';
import { isJoint, learnerIds } from '../core/membership/membership.ts';
import type { Runtime } from '../engine/runtime.ts';
import type { ConsensusNode } from '../node/consensus-node.ts';
import type { TimerHandle } from '../ports/clock.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';
import { type MemberCondition, MemberWatch } from './member-watch.ts';

/** What a cluster that looks after its members changes next. */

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

/** The same on all nodes. */
export interface AutopilotOptions {
  /** Learners get a vote until there are so many voters: 3 or 5. */
  readonly voters: number;
  /** A learner must have answered, and held all there is, for so long before it gets a vote, ms. Default 10,000. */
  readonly stableMs?: number | undefined;
  /**
   * A voter that was silent for so long is removed when such a learner can take its place, ms. Default 600,000: a machine
   * that is started again is back before.
   */
  readonly replaceAfterMs?: number | undefined;
}

const OPTIONS: OptionNames<AutopilotOptions> = { voters: 'count?', stableMs: 'count?', replaceAfterMs: 'count?' };

/**
 * Lets the node, whenever it leads, give votes to learners and replace voters that are gone. Each change is an event
 * `members-managed` with its reason. Ends with the node, or with the function that is returned.
 * @throws ConfigError
 */
export function startAutopilot(node: ConsensusNode<unknown, unknown>, options: AutopilotOptions): () => void {
  checkOptionNames('the autopilot', options, OPTIONS);
  const { voters, stableMs = 10_000, replaceAfterMs = 600_000 } = options;
  if (!(voters >= 1)) {
    throw new ConfigError([
      { field: 'autopilot.voters', value: voters, rule: 'must say how many voters there shall be' },
    ]);
  }
  const autopilot = new Autopilot(node.raft.runtime, { voters, stableMs, replaceAfterMs });
  return () => autopilot.stop();
}

class Autopilot {
  readonly #runtime: Runtime;
  readonly #options: AutopilotRules;
  readonly #watch = new MemberWatch();
  #timer: TimerHandle | null = null;
  #isStopped = false;
  /** A failure that repeats is logged once. */
  #lastWarning: string | null = null;

  constructor(runtime: Runtime, options: AutopilotRules) {
    this.#runtime = runtime;
    this.#options = options;
    runtime.context.stopSignal.addEventListener('abort', () => this.stop(), { once: true });
    this.#lookAgain(runtime.context.config.heartbeatIntervalMs);
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  #lookAgain(afterMs: number): void {
    if (!this.#isStopped) {
      this.#timer = this.#runtime.context.timers.setTimer(afterMs, () => this.#look());
    }
  }

  #look(): void {
    const { config, clock } = this.#runtime.context;
    const metrics = this.#runtime.metrics();
    const nowMs = clock.nowMs();
    const next = nextChange(metrics, this.#watch.look(metrics, config, nowMs), this.#options, nowMs);
    if (next === null) {
      this.#lookAgain(config.heartbeatIntervalMs);
      return;
    }
    this.#make(next).then(
      () => this.#lookAgain(config.heartbeatIntervalMs),
      (error: unknown) => {
        // Usually another membership change is in progress, or the leader has changed. The next check plans again.
        this.#report(error);
        this.#lookAgain(config.electionTimeoutMaxMs);
      },
    );
  }

  #report(error: unknown): void {
    const { logger, nodeId } = this.#runtime.context;
    const message = `the autopilot could not change the members, and will retry: ${String(error)}`;
    if (message !== this.#lastWarning && !this.#isStopped) {
      logger.warn({ nodeId, error }, message);
    }
    this.#lastWarning = message;
  }

  async #make({ change, promoted, replaced, reason }: NextChange): Promise<void> {
    const { group, config, events } = this.#runtime.context;
    await group.changes.changeMembership(change, {}, { timeoutMs: config.proposeTimeoutMs });
    this.#lastWarning = null;
    events.emit({ type: 'members-managed', promoted, replaced, reason });
  }
}
