/**
 * Bounds how long remote statements block the event loop. `withLimits` stops a single statement, by means of the
 * extension limits.c, and `Turns` keeps many statements from running back to back.
 */
import type { Connection } from '../sql/connection.ts';
import { nowMs, pause } from '../sql/system/pause.ts';

const SQLITE_INTERRUPT = 9;
/** Once remote statements have run for this long in one turn of the event loop, the rest wait for the next turn. */
const TURN_MS = 25;

export interface Limits {
  readonly limitMs: number;
  readonly valueBytesMax: number;
}

/**
 * Calls `run`. Its statements fail with SQLITE_INTERRUPT after `limitMs`, and with SQLITE_TOOBIG for a longer value than
 * `valueBytesMax`. When SQLite interrupts a write, it rolls back the whole transaction.
 */
export function withLimits<T>(connection: Connection, { limitMs, valueBytesMax }: Limits, run: () => T): T {
  // Without a time limit, the extension is not loaded.
  if (!Number.isFinite(limitMs)) {
    return run();
  }
  const setLimits = connection.prepareOwn('SELECT zlayer_limit(?, ?)');
  try {
    setLimits.get(limitMs, valueBytesMax);
    return run();
  } finally {
    try {
      setLimits.get(0, 0);
    } catch {
      // The expired limit can interrupt this statement too. It is far shorter than the interval between two checks, so
      // that cannot happen twice in a row.
      setLimits.get(0, 0);
    }
  }
}

export function isInterrupt(error: unknown): boolean {
  return Object(error).errcode === SQLITE_INTERRUPT;
}

/** Shares each turn of the event loop between all remote statements and the application. */
export class Turns {
  #usedMs = 0;
  /** Resolves in the next turn. Null if nothing has run in this one. */
  #next: Promise<void> | null = null;

  /** Calls `run`, unless this turn is used up, in which case it returns null. */
  tryRun<T>(run: () => T): T | null {
    if (this.#usedMs >= TURN_MS) {
      return null;
    }
    this.#next ??= pause(0).then(() => {
      this.#usedMs = 0;
      this.#next = null;
    });
    const startMs = nowMs();
    try {
      return run();
    } finally {
      this.#usedMs += nowMs() - startMs;
    }
  }

  /** Repeats `attempt`, which calls `tryRun`, in later turns until its result is not null. */
  async repeat<T>(attempt: () => T | null | Promise<T | null>): Promise<T> {
    for (;;) {
      const result = await attempt();
      if (result !== null) {
        return result;
      }
      await this.#next;
    }
  }

  /** Calls `run` in this turn or a later one. */
  run<T extends object>(run: () => T): Promise<T> {
    return this.repeat(() => this.tryRun(run));
  }
}
