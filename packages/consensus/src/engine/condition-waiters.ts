/** Those who wait until this node is in some condition: they are looked after together, so that many cost little. */

import { callAll } from '../base/call-all.ts';
import { BusyError } from '../base/errors.ts';
import { whenAborted } from '../base/when-aborted.ts';
import type { Clock, TimerHandle, Timers } from '../ports/clock.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';

/** Looks at the node, of which one picture is made for all. */
export type Look = (metrics: () => RaftMetrics) => void;

export interface ConditionWaitersDeps {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly metrics: () => RaftMetrics;
  readonly onFailure: (error: unknown) => void;
}

/** More callers are refused. */
const WAITS_MAX = 65_536;

/** Looks that take long are followed by a pause of this many times their length. One alone may have met a stall. */
const PAUSE_FACTOR = 50;

export class ConditionWaiters {
  readonly #parts: ConditionWaitersDeps;
  readonly #looks = new Set<Look>();
  #nextMs = Number.NEGATIVE_INFINITY;
  #lastTookMs = Number.POSITIVE_INFINITY;
  #timer: TimerHandle | null = null;
  #changes = 0;

  constructor(parts: ConditionWaitersDeps) {
    this.#parts = parts;
  }

  /** How often something may have changed. */
  get changes(): number {
    return this.#changes;
  }

  /** Calls `look` after changes, though not after each one when many wait. Returns what ends that. */
  add(look: Look): () => void {
    this.#looks.add(look);
    return () => this.#looks.delete(look);
  }

  /**
   * Resolves with `true` as soon as `holds` says so, which is asked now and after changes; with `false` after `ms`.
   * @throws what `holds` throws, which must not stop the node in whose turn it runs; the signal's reason; BusyError
   */
  until(holds: (metrics: () => RaftMetrics) => boolean, ms: number, signal?: AbortSignal): Promise<boolean> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      if (holds(this.#parts.metrics)) {
        resolve(true);
        return;
      }
      if (this.#looks.size >= WAITS_MAX) {
        throw new BusyError('WAITS_MAX', `${WAITS_MAX} calls wait for a leader or another condition; retry later`);
      }
      const settle = (how: () => void): void => {
        stopLooking();
        timer.cancel();
        stopListening?.();
        how();
      };
      const stopLooking = this.add((metrics) => {
        try {
          if (holds(metrics)) {
            settle(() => resolve(true));
          }
        } catch (error) {
          settle(() => reject(error));
        }
      });
      const timer = this.#parts.timers.setTimer(ms, () => settle(() => resolve(false)));
      const stopListening = signal && whenAborted(signal, () => settle(() => reject(signal.reason)));
    });
  }

  /** To be called after everything that may have changed the node. */
  onChange(): void {
    this.#changes += 1;
    if (this.#looks.size === 0 || this.#timer !== null) {
      return;
    }
    const { clock, timers, onFailure } = this.#parts;
    const pauseMs = this.#nextMs - clock.nowMs();
    if (pauseMs <= 0) {
      this.#look();
      return;
    }
    this.#timer = timers.setTimer(pauseMs, () => {
      this.#timer = null;
      try {
        this.#look();
      } catch (error) {
        onFailure(error);
      }
    });
  }

  /** The node stopped: everybody learns it now. */
  stop(): void {
    this.#timer?.cancel();
    this.#timer = null;
    this.#changes += 1;
    this.#look();
  }

  #look(): void {
    const { clock } = this.#parts;
    const startedMs = clock.nowMs();
    let picture: RaftMetrics | null = null;
    const metrics = (): RaftMetrics => {
      picture ??= this.#parts.metrics();
      return picture;
    };
    callAll([...this.#looks].map((look) => () => look(metrics)));
    const endedMs = clock.nowMs();
    const tookMs = endedMs - startedMs;
    this.#nextMs = endedMs + PAUSE_FACTOR * Math.min(tookMs, this.#lastTookMs);
    this.#lastTookMs = tookMs;
  }
}
