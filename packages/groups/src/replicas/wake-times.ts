/** The times at which hibernating groups must be woken, for their timers. The shared log stores them. */

import type { GroupId, SharedLog } from '../log/shared-log.ts';

export class WakeTimes {
  readonly #atMs = new Map<GroupId, number>();
  /** No time is earlier than this, so that most calls of `takeDue` need no scan. */
  #earliestMs = Number.POSITIVE_INFINITY;

  constructor(log: SharedLog) {
    for (const group of log.groups()) {
      // This process may run a release that lets blocked work continue.
      this.set(group, log.stuckWork.get(group)?.blockedBy ? 0 : (log.summary(group)?.wakeAtMs ?? null));
    }
  }

  set(group: GroupId, atMs: number | null): void {
    if (atMs === null) {
      this.#atMs.delete(group);
    } else {
      this.#atMs.set(group, atMs);
      this.#earliestMs = Math.min(this.#earliestMs, atMs);
    }
  }

  /** Directly after `takeDue` with the same time: true if that has left a group that is due. */
  hasDue(wallMs: number): boolean {
    return this.#earliestMs <= wallMs;
  }

  /** Removes and returns up to `maxCount` groups whose time is `wallMs` or earlier. */
  takeDue(wallMs: number, maxCount: number): readonly GroupId[] {
    const due: GroupId[] = [];
    if (wallMs < this.#earliestMs) {
      return due;
    }
    this.#earliestMs = Number.POSITIVE_INFINITY;
    for (const [group, atMs] of this.#atMs) {
      if (atMs <= wallMs && due.length < maxCount) {
        due.push(group);
        this.#atMs.delete(group);
      } else {
        this.#earliestMs = Math.min(this.#earliestMs, atMs);
      }
    }
    return due;
  }
}
