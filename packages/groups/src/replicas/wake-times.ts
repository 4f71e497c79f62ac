/**
 * The times at which hibernating groups must be woken, for their timers. This is an index in memory; the durable copy
 * is in the shared log.
 */

import type { GroupId, SharedLog } from '../log/shared-log.ts';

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
      // A group whose timers or effects were blocked is woken at once, because the host may have restarted with a
      // release that unblocks them.
      this.set(group, log.stuckWork.get(group)?.blockedBy ? 0 : (log.summary(group)?.wakeAtMs ?? null));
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
    for (const group of this.#due) {
      this.#due.delete(group);
      return group;
    }
    return null;
  }
}
