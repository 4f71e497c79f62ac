/** Callers waiting for a condition on the node. All predicates are evaluated in one pass. */

import { whenAborted } from '../base/abort.ts';
import { callAll } from '../base/call-all.ts';
import { BusyError } from '../base/errors.ts';
import type { Clock, TimerHandle, Timers } from '../base/ports/clock.ts';
import type { RaftMetrics } from '../base/telemetry/metrics.ts';

/** `metrics` is computed at most once per pass, and shared by all listeners. */
export type Listener = (metrics: () => RaftMetrics) => void;

export interface ConditionWaitersDeps {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly metrics: () => RaftMetrics;
  readonly onFailure: (error: unknown) => void;
}

/** Further waits are rejected with `BUSY`. */
const WAITS_MAX = 65_536;

/**
 * A pass is followed by a pause this many times as long, which bounds the CPU share of a large number of waiters. The
 * shorter of the last two passes counts, because a single one may have been hit by a stall.
 */
const PAUSE_FACTOR = 50;

export class ConditionWaiters {
  readonly #deps: ConditionWaitersDeps;
  readonly #listeners = new Set<Listener>();
  #nextMs = Number.NEGATIVE_INFINITY;
  #lastLatencyMs = 0;
  #timer: TimerHandle | null = null;
  #changes = 0;
  #waits = 0;

  constructor(deps: ConditionWaitersDeps) {
    this.#deps = deps;
  }

  /** The number of times that the node may have changed. */
  get changes(): number {
    return this.#changes;
  }

  /** True while a call of `until` is pending. */
  get hasWaits(): boolean {
    return this.#waits > 0;
  }

  /** Calls `listener` after changes, which may be coalesced. Returns a function that unsubscribes. */
  add(listener: Listener): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /**
   * Resolves with `true` as soon as `holds` returns true, or with `false` after `ms`. The predicate is evaluated
   * immediately and after changes. If it throws, the wait rejects; the node is not affected.
   * @throws BusyError or the signal's reason
   */
  until(holds: (metrics: () => RaftMetrics) => boolean, ms: number, signal?: AbortSignal): Promise<boolean> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      if (holds(this.#deps.metrics)) {
        resolve(true);
        return;
      }
      if (this.#listeners.size >= WAITS_MAX) {
        throw new BusyError('waits', `${WAITS_MAX} calls are waiting for a leader or another condition; retry later`);
      }
      this.#waits += 1;
      let isSettled = false;
      const settle = (how: () => void): void => {
        this.#waits -= isSettled ? 0 : 1;
        isSettled = true;
        unsubscribe();
        timer.cancel();
        stopListening?.();
        how();
      };
      const unsubscribe = this.add((metrics) => {
        try {
          if (holds(metrics)) {
            settle(() => resolve(true));
          }
        } catch (error) {
          settle(() => reject(error));
        }
      });
      const timer = this.#deps.timers.setTimer(ms, () => settle(() => resolve(false)));
      const stopListening = signal && whenAborted(signal, () => settle(() => reject(signal.reason)));
    });
  }

  /** Must be called after anything that may have changed the node. */
  onChange(): void {
    this.#changes += 1;
    if (this.#listeners.size === 0 || this.#timer !== null) {
      return;
    }
    const { clock, timers, onFailure } = this.#deps;
    const pauseMs = this.#nextMs - clock.nowMs();
    if (pauseMs <= 0) {
      this.#notify();
      return;
    }
    this.#timer = timers.setTimer(pauseMs, () => {
      this.#timer = null;
      try {
        this.#notify();
      } catch (error) {
        onFailure(error);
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
    const { clock } = this.#deps;
    const startedMs = clock.nowMs();
    let cached: RaftMetrics | null = null;
    const metrics = (): RaftMetrics => {
      cached ??= this.#deps.metrics();
      return cached;
    };
    callAll([...this.#listeners].map((listener) => () => listener(metrics)));
    const endedMs = clock.nowMs();
    const tookMs = endedMs - startedMs;
    this.#nextMs = endedMs + PAUSE_FACTOR * Math.min(tookMs, this.#lastLatencyMs);
    this.#lastLatencyMs = tookMs;
  }
}
