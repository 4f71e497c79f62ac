/** Callers waiting for a condition on the node. After a change, a *pass* calls every listener once. */

import { whenAborted } from '../base/abort.ts';
import { callAll } from '../base/call-all.ts';
import type { Environment } from '../base/environment.ts';
import { BusyError } from '../base/errors.ts';
import type { TimerHandle } from '../base/ports/clock.ts';

/** The maximum number of listeners. Further waits are rejected with `BUSY`. */
const WAITS_MAX = 65_536;

/**
 * After each pass over the listeners, the next pass waits for this multiple of the pass's duration. That bounds the CPU
 * share of a large number of waiters. The shorter of the last two passes counts, because a single pass may have been
 * hit by a stall.
 */
const PAUSE_FACTOR = 50;

export class ConditionWaiters {
  readonly #env: Environment;
  readonly #listeners = new Set<() => void>();
  #nextPassDueMs = Number.NEGATIVE_INFINITY;
  #lastPassDurationMs = 0;
  #timer: TimerHandle | null = null;
  #changes = 0;
  #waits = 0;
  /** The results of `oncePerPass` in the current pass; `null` between passes. */
  #passResults: Map<() => unknown, unknown> | null = null;

  constructor(env: Environment) {
    this.#env = env;
  }

  /** The number of change notifications so far. Not every notification means that something has changed. */
  get changes(): number {
    return this.#changes;
  }

  /** True while a call of `until` is pending. */
  get hasWaits(): boolean {
    return this.#waits > 0;
  }

  /** Calls `listener` after changes, which may be coalesced. Returns a function that unsubscribes. */
  add(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /**
   * Resolves with `true` as soon as `holds` returns true, or with `false` after `ms`. The predicate is evaluated
   * immediately and after changes. If it throws, the wait rejects; the node is not affected.
   * @throws BusyError or the signal's reason
   */
  until(holds: () => boolean, ms: number, signal?: AbortSignal): Promise<boolean> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      if (holds()) {
        resolve(true);
        return;
      }
      if (this.#listeners.size >= WAITS_MAX) {
        throw new BusyError('waits', `${WAITS_MAX} calls are waiting for a leader or another condition; retry later`);
      }
      this.#waits += 1;
      let isSettled = false;
      const settle = (resolveOrReject: () => void): void => {
        if (!isSettled) {
          this.#waits -= 1;
        }
        isSettled = true;
        unsubscribe();
        timer.cancel();
        stopListening?.();
        resolveOrReject();
      };
      const unsubscribe = this.add(() => {
        try {
          if (holds()) {
            settle(() => resolve(true));
          }
        } catch (error) {
          settle(() => reject(error));
        }
      });
      const timer = this.#env.timers.setTimer(ms, () => settle(() => resolve(false)));
      const stopListening = signal ? whenAborted(signal, () => settle(() => reject(signal.reason))) : undefined;
    });
  }

  /** Returns the result of `compute`. During a pass it is computed only once, and shared by all listeners. */
  oncePerPass<T>(compute: () => T): T {
    const results = this.#passResults;
    if (results === null) {
      return compute();
    }
    if (!results.has(compute)) {
      results.set(compute, compute());
    }
    // Safe: the map stores each function's own result.
    return results.get(compute) as T;
  }

  /** Must be called after anything that may have changed the node. */
  onChange(): void {
    this.#changes += 1;
    if (this.#listeners.size === 0 || this.#timer !== null) {
      return;
    }
    const { clock, timers, fail } = this.#env;
    const pauseMs = this.#nextPassDueMs - clock.nowMs();
    if (pauseMs <= 0) {
      this.#notify();
      return;
    }
    this.#timer = timers.setTimer(pauseMs, () => {
      this.#timer = null;
      try {
        this.#notify();
      } catch (error) {
        fail(error);
      }
    });
  }

  /** Notifies all listeners immediately that the node has stopped. */
  stop(): void {
    this.#timer?.cancel();
    this.#timer = null;
    this.#changes += 1;
    this.#notify();
  }

  #notify(): void {
    const { clock } = this.#env;
    const startedMs = clock.nowMs();
    this.#passResults = new Map();
    try {
      callAll([...this.#listeners]);
    } finally {
      this.#passResults = null;
    }
    const endedMs = clock.nowMs();
    const tookMs = endedMs - startedMs;
    this.#nextPassDueMs = endedMs + PAUSE_FACTOR * Math.min(tookMs, this.#lastPassDurationMs);
    this.#lastPassDurationMs = tookMs;
  }
}
