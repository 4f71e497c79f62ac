/**
 * Finds a timer that the leader cannot fire, without reading all timers. The leader postpones such a timer again and
 * again, so each replica remembers a few keys of the postponements that it applies. The keys are not replicated.
 */

import { firstRows, type ReadTables, TIMERS, type TimerRow } from './tables.ts';

/** A key that finds no room is noted at its next postponement. */
const KEYS_MAX = 16;

export class FailingTimers {
  readonly #keys = new Set<string>();
  #hasReadHead = false;

  note(key: string): void {
    if (this.#keys.size < KEYS_MAX) {
      this.#keys.add(key);
    }
  }

  /** Returns the same timer for as long as that one fails; `null` if none is known. */
  find(tables: ReadTables): TimerRow | null {
    // A replica that starts from a snapshot has applied no postponement yet. A postponed timer is due within seconds.
    if (!this.#hasReadHead) {
      this.#hasReadHead = true;
      for (const { key } of firstRows(tables, TIMERS, KEYS_MAX)) {
        this.note(key);
      }
    }
    for (const key of this.#keys) {
      const timer = tables.get(TIMERS, key);
      if (timer !== undefined && timer.error !== null) {
        return timer;
      }
      this.#keys.delete(key);
    }
    return null;
  }
}
