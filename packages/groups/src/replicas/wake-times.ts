/**
 * The times at which hibernating groups must be woken, for their timers. `WakeTimes` is an index in memory, and
 * `StoredWakeTime` keeps the durable copy in the shared log up to date.
 */

import type { ConsensusConfig } from 'zlayer-consensus';
import type { GroupId, SharedLog } from '../log/shared-log.ts';

/**
 * The wake time that is stored once a group's log has changed since its last hibernation. The new entries may have set
 * timers, so the real wake time is unknown until the group hibernates again.
 */
export const WAKE_AT_ONCE = 0;

/**
 * A group is woken this long before its timer is due. That leaves time for the next call of `WakeScheduler.wakeDue`,
 * and for an election.
 */
export function wakeLeadMs({ heartbeatIntervalMs }: Pick<ConsensusConfig, 'heartbeatIntervalMs'>): number {
  return 2 * heartbeatIntervalMs;
}

export class WakeTimes {
  readonly #atMs = new Map<GroupId, number>();
  /**
   * The groups whose wake time has passed, in the order in which `collectDue` found them. They are no longer in
   * `#atMs`.
   */
  readonly #due = new Set<GroupId>();
  /** A lower bound of the times in `#atMs`, which lets most calls of `collectDue` return without a scan. */
  #earliestMs = Number.POSITIVE_INFINITY;

  constructor(log: SharedLog) {
    for (const group of log.groups()) {
      // A group whose timers or effects could not run, for example for lack of a handler, is woken at once: the host
      // may have restarted with a release that has the handler.
      const blockedBy = log.stuckWork.get(group)?.blockedBy ?? null;
      if (blockedBy !== null && blockedBy !== 'held') {
        this.set(group, WAKE_AT_ONCE);
      } else {
        this.set(group, log.summary(group)?.wakeAtMs ?? null);
      }
    }
  }

  set(group: GroupId, atMs: number | null): void {
    this.#due.delete(group);
    if (atMs === null) {
      this.#atMs.delete(group);
    } else {
      this.#atMs.set(group, atMs);
      this.#earliestMs = Math.min(this.#earliestMs, atMs);
    }
  }

  get hasDue(): boolean {
    return this.#due.size > 0;
  }

  /** Marks every group whose wake time is `wallMs` or earlier as due. */
  collectDue(wallMs: number): void {
    if (wallMs < this.#earliestMs) {
      return;
    }
    this.#earliestMs = Number.POSITIVE_INFINITY;
    for (const [group, atMs] of this.#atMs) {
      if (atMs <= wallMs) {
        this.#due.add(group);
        this.#atMs.delete(group);
      } else {
        this.#earliestMs = Math.min(this.#earliestMs, atMs);
      }
    }
  }

  /** Removes and returns the first group that is due, or `null`. */
  takeDue(): GroupId | null {
    const [group] = this.#due;
    if (group === undefined) {
      return null;
    }
    this.#due.delete(group);
    return group;
  }
}

/** The wake time of one running replica, as last written to the shared log. */
export class StoredWakeTime {
  readonly #log: SharedLog;
  readonly #group: GroupId;
  /** `null` until `track` is called. */
  #tracked: { atMs: number | null; readonly fail: (error: unknown) => void } | null = null;

  constructor(log: SharedLog, group: GroupId) {
    this.#log = log;
    this.#group = group;
  }

  /**
   * Makes later appends reset the wake time. Call it once the replica has started, and only if its state machine can
   * set timers, as only an application made with `define` can.
   */
  track(fail: (error: unknown) => void): void {
    this.#tracked = { atMs: this.#log.summary(this.#group)?.wakeAtMs ?? null, fail };
  }

  /**
   * Stores `WAKE_AT_ONCE` before the replica appends entries. Suppose that entry 10 sets a timer, and all hosts crash
   * before the group hibernates: with the old wake time, no host would wake the group for that timer. The write need
   * not be awaited, because the shared log keeps the order of writes.
   */
  beforeAppend(): void {
    const tracked = this.#tracked;
    if (tracked !== null && tracked.atMs !== WAKE_AT_ONCE) {
      this.store(WAKE_AT_ONCE).catch(tracked.fail);
    }
  }

  /** Resolves when the wake time is durable. */
  store(atMs: number | null): Promise<void> {
    if (this.#tracked !== null) {
      this.#tracked.atMs = atMs;
    }
    return this.#log.setWakeTime(this.#group, atMs);
  }
}
