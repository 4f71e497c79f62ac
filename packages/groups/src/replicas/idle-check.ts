/**
 * Periodically lets the idle groups that this host leads hibernate, and stops idle replicas that have no leader.
 * `docs/internals/groups.md` shows the states through which an idle replica passes.
 */

import type { Environment } from 'zlayer-consensus/extension';
import type { TimerHandle, Timers } from 'zlayer-consensus/ports';
import { gracePeriodMs } from 'zlayer-consensus/toolkit';
import type { GroupId, SharedLog } from '../log/shared-log.ts';
import { rejectionOf, wakeTimeOf } from './pending-work.ts';
import type { Replica } from './replica.ts';
import { compact, savePlanOf } from './saving.ts';
import { CROWDED_SHARE } from './slots.ts';
import { wakeLeadMs } from './wake-times.ts';

export interface IdleCheckDeps {
  /** The environment of the host's node. */
  readonly env: Environment;
  readonly timers: Timers;
  readonly log: SharedLog;
  /** A live view of the awake replicas. */
  readonly awake: ReadonlyMap<GroupId, Replica>;
  readonly hibernateAfterMs: number;
  readonly maxAwakeGroups: number;
  readonly isWorkPaused: () => boolean;
}

type State =
  | { readonly type: 'unscheduled' }
  | { readonly type: 'scheduled'; readonly timer: TimerHandle }
  | { readonly type: 'closed' };

/** The time of one check, and how long a replica must have been unused at that time. */
interface IdleLimits {
  readonly nowMs: number;
  readonly idleMs: number;
  /** For replicas that were woken only for stale reads, or for the host's own maintenance, such as a repair. */
  readonly shortIdleMs: number;
}

export class IdleCheck {
  readonly #deps: IdleCheckDeps;
  #state: State = { type: 'unscheduled' };

  constructor(deps: IdleCheckDeps) {
    this.#deps = deps;
  }

  /** Repeats the check until no replica is awake. Call it whenever a replica has started. */
  schedule(): void {
    const { env, timers, awake, hibernateAfterMs } = this.#deps;
    if (this.#state.type !== 'unscheduled' || awake.size === 0) {
      return;
    }
    const intervalMs = Math.min(hibernateAfterMs, env.config.heartbeatIntervalMs);
    const timer = timers.setTimer(intervalMs, () => {
      this.#state = { type: 'unscheduled' };
      this.#check(awake.values());
      this.schedule();
    });
    this.#state = { type: 'scheduled', timer };
  }

  close(): void {
    if (this.#state.type === 'scheduled') {
      this.#state.timer.cancel();
    }
    this.#state = { type: 'closed' };
  }

  #check(replicas: Iterable<Replica>): void {
    const { env, awake, hibernateAfterMs, maxAwakeGroups } = this.#deps;
    const isCrowded = awake.size >= CROWDED_SHARE * maxAwakeGroups;
    const idleMs = isCrowded ? 0 : hibernateAfterMs;
    const shortIdleMs = Math.min(idleMs, env.config.electionTimeoutMinMs / 2);
    const limits = { nowMs: env.clock.nowMs(), idleMs, shortIdleMs };
    for (const replica of replicas) {
      const { handle } = replica;
      // A replica that is entering hibernation erases its stored promise not to vote, and then stops by itself. If it
      // were stopped now, it would wake with that promise, and refuse to vote for `electionTimeoutMinMs`.
      if (handle.isHibernating || handle.stopped !== null) {
        continue;
      }
      if (handle.isLeader) {
        this.#hibernateIfIdle(replica, limits);
      } else {
        this.#stopIfAbandoned(replica, limits);
      }
    }
  }

  #hibernateIfIdle(leader: Replica, { nowMs, idleMs, shortIdleMs }: IdleLimits): void {
    const requiredMs = leader.isOnlyMaintained ? shortIdleMs : idleMs;
    const isIdle = !leader.isInUse && nowMs - leader.lastActiveMs >= requiredMs;
    leader.comparison.checkWhileAwake(nowMs);
    if (!isIdle || this.#hasWorkSoon(leader)) {
      return;
    }
    // The replicas first compare the checksums of their states. If those are equal, the callback repeats this check.
    const mayHibernate = leader.comparison.check(() => this.#check([leader]));
    if (mayHibernate) {
      // A group that rejects all requests cannot record the outcomes of its running effects, so it does not await them.
      const abandonsEffects = rejectionOf(leader) !== null;
      leader.handle.hibernate(abandonsEffects);
    }
  }

  /** True if a timer or an effect of the group is due so soon that the group would be woken again at once. */
  #hasWorkSoon(replica: Replica): boolean {
    const { env, isWorkPaused } = this.#deps;
    if (isWorkPaused()) {
      return false;
    }
    const wakeAtMs = wakeTimeOf(replica) ?? Number.POSITIVE_INFINITY;
    return wakeAtMs <= env.clock.wallMs() + wakeLeadMs(env.config);
  }

  /**
   * Stops a replica that has no leader. If the replica first needs a snapshot to save its applied requests, this method
   * only starts that snapshot, and a later check stops the replica.
   */
  #stopIfAbandoned(replica: Replica, { nowMs, shortIdleMs }: IdleLimits): void {
    const { env, log } = this.#deps;
    const { group, handle } = replica;
    // A replica that has only served stale reads is stopped early. Otherwise its election timeout would expire, and its
    // campaign would wake the other replicas.
    const hasOnlyServedStaleReads = replica.lastContactMs === null;
    const requiredMs = hasOnlyServedStaleReads ? shortIdleMs : gracePeriodMs(env.config);
    const isAbandoned = !replica.isInUse && nowMs - replica.lastActiveMs >= requiredMs;
    // `isIdle` means that no caller waits, all committed entries are applied, and no snapshot is in progress.
    if (!isAbandoned || !handle.isIdle) {
      return;
    }
    const plan = savePlanOf(log, group, replica, 'no-leader');
    replica.onSaveAttempt();
    if (plan.snapshot) {
      void compact(handle, plan);
    } else {
      void handle.stop();
    }
  }
}
