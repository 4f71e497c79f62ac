/**
 * The timers of all replicas of a host, on one real timer. Deadlines are rounded up, and timers with the same rounded
 * deadline share a *slot*. The process thus wakes once for many groups, and the groups' heartbeats share one write to
 * each peer.
 */

import type { Clock, TimerHandle, Timers } from 'zlayer-consensus/ports';
import { callAll, firstNotBefore } from 'zlayer-consensus/toolkit';

/** Rounding delays a timer by at most this share of its delay, or by 1 ms if that is more. */
const LATENESS_SHARE = 1 / 8;

/**
 * The coarsest step to which deadlines are rounded. All steps are powers of two, so that timers with different steps
 * can still share a slot.
 */
const STEP_MAX_MS = 16;

/** A timer never fires early. Timers of the same slot fire in the order in which they were set. */
export class TimerWheel implements Timers {
  readonly #clock: Pick<Clock, 'nowMs'>;
  readonly #timers: Timers;
  /** The slots that have timers, latest first, so that the due ones are at the end. */
  readonly #slots: Slot[] = [];
  #timer: TimerHandle | null = null;
  #timerDueMs = Number.POSITIVE_INFINITY;

  constructor(clock: Pick<Clock, 'nowMs'>, timers: Timers) {
    this.#clock = clock;
    this.#timers = timers;
  }

  setTimer(delayMs: number, callback: () => void): TimerHandle {
    const waitMs = delayMs > 0 ? Math.min(delayMs, Number.MAX_SAFE_INTEGER) : 0;
    let stepMs = STEP_MAX_MS;
    while (stepMs > 1 && stepMs > waitMs * LATENESS_SHARE) {
      stepMs /= 2;
    }
    const dueMs = this.#clock.nowMs() + waitMs;
    const roundedUpMs = Math.ceil(dueMs / stepMs) * stepMs;
    const slot = this.#slotAt(roundedUpMs);
    const timer = new WheelTimer(slot, callback);
    slot.timers.add(timer);
    this.#arm();
    return timer;
  }

  scheduleImmediate(callback: () => void): void {
    this.#timers.scheduleImmediate(callback);
  }

  isThreadPoolBlocked(): boolean {
    return this.#timers.isThreadPoolBlocked?.() === true;
  }

  countUncaughtExceptions(): number {
    return this.#timers.countUncaughtExceptions?.() ?? 0;
  }

  #slotAt(dueMs: number): Slot {
    const position = this.#positionOf(dueMs);
    let slot = this.#slots[position];
    if (slot?.dueMs !== dueMs) {
      slot = { dueMs, timers: new Set(), onEmpty: this.#remove };
      this.#slots.splice(position, 0, slot);
    }
    return slot;
  }

  /** Returns the position of the first slot that is due at or before `dueMs`. */
  #positionOf(dueMs: number): number {
    return firstNotBefore(0, this.#slots.length, (at) => (this.#slots[at]?.dueMs ?? 0) > dueMs);
  }

  readonly #remove = (slot: Slot): void => {
    const position = this.#positionOf(slot.dueMs);
    // A slot whose timers are being fired has already been removed.
    if (this.#slots[position] === slot) {
      this.#slots.splice(position, 1);
      this.#arm();
    }
  };

  /**
   * Sets the real timer for the earliest slot. A real timer that would fire earlier is left in place. If no slot is
   * left, the real timer is cancelled, so that it does not keep the process alive.
   */
  #arm(): void {
    const next = this.#slots.at(-1);
    if (next !== undefined && next.dueMs >= this.#timerDueMs) {
      return;
    }
    this.#timer?.cancel();
    this.#timerDueMs = next?.dueMs ?? Number.POSITIVE_INFINITY;
    this.#timer = next === undefined ? null : this.#timers.setTimer(next.dueMs - this.#clock.nowMs(), this.#fire);
  }

  readonly #fire = (): void => {
    const firstDue = this.#positionOf(this.#clock.nowMs());
    const dueSlots = this.#slots.splice(firstDue).reverse();
    this.#timer = null;
    this.#timerDueMs = Number.POSITIVE_INFINITY;
    this.#arm();
    const dueTimers = dueSlots.flatMap(({ timers }) => [...timers]);
    callAll(dueTimers.map((timer) => () => timer.fire()));
  };
}

interface Slot {
  readonly dueMs: number;
  readonly timers: Set<WheelTimer>;
  readonly onEmpty: (slot: Slot) => void;
}

class WheelTimer implements TimerHandle {
  readonly #slot: Slot;
  /**
   * The callback. `cancel` clears it, so that the callback can be garbage-collected even if the caller keeps this
   * handle.
   */
  #callback: (() => void) | null;

  constructor(slot: Slot, callback: () => void) {
    this.#slot = slot;
    this.#callback = callback;
  }

  cancel(): void {
    const slot = this.#slot;
    this.#callback = null;
    const wasPending = slot.timers.delete(this);
    if (wasPending && slot.timers.size === 0) {
      slot.onEmpty(slot);
    }
  }

  /** Does nothing if the timer was cancelled, which an earlier callback of the same slot may have done. */
  fire(): void {
    const wasPending = this.#slot.timers.delete(this);
    if (wasPending) {
      this.#callback?.();
    }
  }
}
