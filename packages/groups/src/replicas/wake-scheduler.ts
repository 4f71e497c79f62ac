/**
 * Wakes, one at a time, the hibernating groups in which a timer of the application is due. `docs/internals/groups.md`
 * shows the states of a group's wake time.
 */

import type { Environment } from 'zlayer-consensus/extension';
import type { Timers } from 'zlayer-consensus/ports';
import { gracePeriodMs } from 'zlayer-consensus/toolkit';
import type { GroupId, SharedLog } from '../log/shared-log.ts';
import type { Replica } from './replica.ts';
import type { ReplicaId } from './shared-network.ts';
import { CROWDED_SHARE } from './slots.ts';
import { WAKE_AT_ONCE, WakeTimes, wakeLeadMs } from './wake-times.ts';

export interface WakeSchedulerDeps {
  /** The environment of the host's node. */
  readonly env: Environment;
  readonly log: SharedLog;
  /** The queue through which the awake replicas share the event loop. A *step* is one callback in it. */
  readonly turn: Pick<Timers, 'scheduleImmediate'>;
  /** No group is woken once this signal has aborted. */
  readonly closing: AbortSignal;
  readonly maxAwakeGroups: number;
  /** Returns the used fraction of `maxAwakeGroups`. */
  readonly awakeShare: () => number;
  /** True while a restore from a backup pauses the timers of all groups. */
  readonly isWorkPaused: () => boolean;
  readonly wake: (id: ReplicaId) => Promise<Replica>;
}

/** A warning is logged whenever groups with a due timer have been waiting for this long. */
const LATE_TIMERS_WARNING_MS = 10_000;

export class WakeScheduler {
  readonly #deps: WakeSchedulerDeps;
  readonly #wakeTimes: WakeTimes;
  #isWakeQueued = false;
  /** When the next warning about late timers is due; `null` if no group is known to wait. */
  #warningDueMs: number | null = null;

  constructor(deps: WakeSchedulerDeps) {
    this.#deps = deps;
    this.#wakeTimes = new WakeTimes(deps.log);
  }

  /** Wakes the groups that have a timer that is due soon. Call it once per heartbeat interval. */
  wakeDue(): void {
    const { clock, config } = this.#deps.env;
    this.#reportLateTimers();
    this.#wakeTimes.collectDue(clock.wallMs() + wakeLeadMs(config));
    this.#queueWake();
  }

  onStarted(group: GroupId): void {
    this.#wakeTimes.set(group, null);
  }

  /** Schedules the next wake of a replica, for the wake time in the shared log. */
  onStopped({ group, handle }: Replica): void {
    const { clock, config } = handle.env;
    // A replica that stops without hibernating has failed, or has found no leader. If its timer is overdue, it would be
    // started again at once, only to stop for the same reason.
    const earliestMs = handle.hasHibernated ? 0 : clock.wallMs() + gracePeriodMs(config);
    const wakeAtMs = this.#deps.log.summary(group)?.wakeAtMs ?? null;
    this.#wakeTimes.set(group, wakeAtMs === null ? null : Math.max(wakeAtMs, earliestMs));
  }

  /** Schedules the wake of a replica that was created from a backup, which may contain timers. */
  onRestored(group: GroupId): void {
    this.#wakeTimes.set(group, WAKE_AT_ONCE);
  }

  onErased(group: GroupId): void {
    this.#wakeTimes.set(group, null);
  }

  get #hasWaitingGroups(): boolean {
    return this.#wakeTimes.hasDue && !this.#deps.isWorkPaused();
  }

  get #isCrowded(): boolean {
    return this.#deps.awakeShare() >= CROWDED_SHARE;
  }

  /**
   * Schedules the wake of one group whose wake time is due, after the steps that awake replicas have already queued.
   * The next wake is scheduled once that group has started, or by `wakeDue`. If hundreds of groups woke at once, they
   * would delay each other's steps beyond the election timeout, and few would elect a leader.
   */
  #queueWake(): void {
    if (this.#isWakeQueued || !this.#hasWaitingGroups) {
      return;
    }
    const { env, turn, closing } = this.#deps;
    this.#isWakeQueued = true;
    turn.scheduleImmediate(() => {
      this.#isWakeQueued = false;
      if (closing.aborted || this.#isCrowded) {
        return;
      }
      const group = this.#wakeTimes.takeDue();
      if (group !== null) {
        this.#wakeAndCampaign(group).then(() => this.#queueWake(), env.fail);
      }
    });
  }

  async #wakeAndCampaign(group: GroupId): Promise<void> {
    const { env, log, wake } = this.#deps;
    const { clock, config } = env;
    const summary = log.summary(group);
    if (summary !== null) {
      // The log stores a replica's generation as the ID of its store.
      await wake({ group, generation: Number(summary.instanceId), nameHash: summary.nameHash }).then(
        (replica) => replica.campaign(),
        // The wake is retried later. `Replicas` has already logged a failed replica, and other errors are temporary.
        () => this.#wakeTimes.set(group, clock.wallMs() + wakeLeadMs(config) + config.electionTimeoutMaxMs),
      );
    }
  }

  #reportLateTimers(): void {
    const { env, maxAwakeGroups } = this.#deps;
    const { nodeId, clock, logger } = env;
    if (!this.#hasWaitingGroups) {
      this.#warningDueMs = null;
      return;
    }
    this.#warningDueMs ??= clock.nowMs() + LATE_TIMERS_WARNING_MS;
    if (clock.nowMs() >= this.#warningDueMs) {
      this.#warningDueMs = null;
      const cause = this.#isCrowded
        ? `at least ${100 * CROWDED_SHARE}% of maxAwakeGroups (${maxAwakeGroups}) are awake; raise the limit, add hosts, or shorten effects that run for a long time`
        : 'more are due than this host can wake; add CPU or hosts, or spread the timers over time';
      logger.warn({ nodeId }, `timers of hibernating groups are late, because ${cause}`);
    }
  }
}
