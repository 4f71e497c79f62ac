/** The times at which hibernating groups must be woken, for their timers. The shared log stores them. */

import type { GroupId, SharedLog } from '../log/shared-log.ts';

export class WakeTimes {
  readonly #atMs = new Map<GroupId, number>();
  /** The groups that `collectDue` has moved out of `#atMs`, in that order. */
  readonly #due = new Set<GroupId>();
  /** No time is earlier than this, so that most calls of `collectDue` need no scan. */
  #earliestMs = Number.POSITIVE_INFINITY;

  constructor(log: SharedLog) {
    for (const group of log.groups()) {
      // This process may run a release that lets blocked work continue.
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

  /** Marks the groups as due whose time is `wallMs` or earlier. */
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
