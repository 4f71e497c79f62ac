/**
 * Bounds how long remote statements block the event loop. `withLimits` stops a single statement, by means of the
 * extension limits.c, and `Turns` keeps many statements from running back to back.
 */
import type { ReadOptions } from 'zlayer-consensus';
import type { Connection } from '../sql/connection.ts';
import { nowMs, pause } from '../system/pause.ts';

const SQLITE_INTERRUPT = 9;
/** Once remote statements have run for this long in one turn of the event loop, the rest wait for the next turn. */
const TURN_MS = 25;

export interface Limits {
  readonly limitMs: number;
  readonly valueBytesMax: number;
}

/**
 * Calls `run`. Its statements fail with SQLITE_INTERRUPT after `limitMs`, and with SQLITE_TOOBIG for a value that is
 * longer than `valueBytesMax`. When SQLite interrupts a write, it rolls back the whole transaction.
 */
export function withLimits<T>(connection: Connection, { limitMs, valueBytesMax }: Limits, run: () => T): T {
  // Without a time limit, the extension might not have been loaded.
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
      // The expired limit can interrupt this statement too, so try again. The statement has far fewer instructions than
      // SQLite runs between two checks of the limit, so it cannot be interrupted twice in a row.
      setLimits.get(0, 0);
    }
  }
}

export function isInterrupt(error: unknown): boolean {
  return Object(error).errcode === SQLITE_INTERRUPT;
}

/** Calls `run` and returns its result, or returns null if remote statements have used up `TURN_MS` in this turn. */
export type TryRun = <T>(run: () => T) => T | null;

/**
 * Returns the options for an attempt of a read. Only the first attempt must be linearizable: after its wait, the local
 * file is recent enough for all later attempts.
 */
export function readOptionsOf(isFirst: boolean): ReadOptions {
  return isFirst ? {} : { consistency: 'stale' };
}

/** Shares each turn of the event loop between all remote statements and the application. */
export class Turns {
  #usedMs = 0;
  /** Resolves in the next turn. Null if nothing has run in the current turn. */
  #next: Promise<void> | null = null;
  /** The callers of `repeat` that were refused because a turn was used up, in the order of their refusal. */
  readonly #refused = new Set<TryRun>();
  /** The caller that has waited longest. It may run in this turn even if `TURN_MS` is used up. */
  #preferred: TryRun | undefined;

  /** Repeats `attempt` in later turns until its result is not null. `isFirst` is true for the first attempt. */
  async repeat<T>(attempt: (tryRun: TryRun, isFirst: boolean) => T | null | Promise<T | null>): Promise<T> {
    const tryRun: TryRun = (run) => this.#tryRun(tryRun, run);
    try {
      let isFirst = true;
      for (;;) {
        const result = await attempt(tryRun, isFirst);
        if (result !== null) {
          return result;
        }
        isFirst = false;
        await this.#next;
      }
    } finally {
      this.#refused.delete(tryRun);
    }
  }

  /** Calls `run` in this turn or a later one. */
  run<T extends object>(run: () => T): Promise<T> {
    return this.repeat((tryRun) => tryRun(run));
  }

  #tryRun<T>(caller: TryRun, run: () => T): T | null {
    if (this.#usedMs >= TURN_MS && caller !== this.#preferred) {
      this.#refused.add(caller);
      return null;
    }
    this.#refused.delete(caller);
    this.#next ??= pause(0).then(() => {
      this.#usedMs = 0;
      this.#next = null;
      // Prefer a different caller in each turn, even if the previous preferred caller has not run. A write can wait for
      // a long time before its next attempt, and must not keep the preference meanwhile.
      [this.#preferred] = this.#refused;
      if (this.#preferred !== undefined) {
        this.#refused.delete(this.#preferred);
      }
    });
    const startMs = nowMs();
    try {
      return run();
    } finally {
      this.#usedMs += nowMs() - startMs;
    }
  }
}
