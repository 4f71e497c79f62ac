/** Detects a hanging disk, a slow state machine and a blocked event loop. Its timer also drives all periodic checks. */

import type { Clock, TimerHandle, Timers } from '../base/ports/clock.ts';
import type { Observer } from '../base/ports/telemetry.ts';

export interface WatchdogDeps {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly observer: Observer;
  /** A replica leaves it to its host to report a slow disk or event loop. It still acts on a disk that hangs. */
  readonly isReplica?: boolean;
  /** The time between two ticks. An operation that takes longer counts as slow. */
  readonly intervalMs: number;
  /** `onDiskHang` is called while a log write has been in flight for longer than this. */
  readonly diskHangMs: number;
  /** `onDiskLost` is called once a log write has been in flight for this long. */
  readonly diskLostMs: number;
  /** The start of the oldest log write in flight, in monotonic ms; `null` if there is none. */
  readonly oldestWriteMs: () => number | null;
  /** The start of the apply in progress, in monotonic ms; `null` if there is none. */
  readonly applyStartedMs: () => number | null;
  /** Runs the other periodic checks. */
  readonly onTick: () => void;
  readonly onSlow: (what: 'disk' | 'apply' | 'event-loop', ms: number) => void;
  readonly onDiskHang: () => void;
  readonly onDiskLost: (ms: number) => void;
}

export class Watchdog {
  readonly #deps: WatchdogDeps;
  #timer: TimerHandle | null = null;
  #dueMs = 0;
  #oldestWriteMs: number | null = null;
  /** The age of that write, counted in ticks so that time in which the process was suspended is excluded. */
  #waitedMs = 0;

  constructor(deps: WatchdogDeps) {
    this.#deps = deps;
  }

  start(): void {
    const { clock, timers, intervalMs } = this.#deps;
    this.#dueMs = clock.nowMs() + intervalMs;
    this.#timer = timers.setTimer(intervalMs, () => this.#tick());
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timer = null;
  }

  #tick(): void {
    if (this.#timer === null) {
      return;
    }
    const { clock, intervalMs, diskHangMs, oldestWriteMs, applyStartedMs, onTick, onSlow, onDiskHang } = this.#deps;
    const nowMs = clock.nowMs();
    const writeMs = nowMs - (oldestWriteMs() ?? nowMs);
    if (!this.#deps.isReplica) {
      this.#reportDelays(Math.max(0, nowMs - this.#dueMs), writeMs);
    }
    if (writeMs > diskHangMs) {
      onDiskHang();
    }
    this.#checkWriteTimeout(oldestWriteMs());
    const applyMs = nowMs - (applyStartedMs() ?? nowMs);
    if (applyMs > intervalMs) {
      onSlow('apply', applyMs);
    }
    onTick();
    // A callback may have stopped the node.
    if (this.#timer !== null) {
      this.start();
    }
  }

  #reportDelays(lateMs: number, writeMs: number): void {
    const { observer, intervalMs, onSlow } = this.#deps;
    observer.record('event-loop.late.ms', lateMs);
    if (lateMs > intervalMs) {
      onSlow('event-loop', lateMs);
    }
    if (writeMs > intervalMs) {
      onSlow('disk', writeMs);
    }
  }

  #checkWriteTimeout(oldestWriteMs: number | null): void {
    const { intervalMs, diskLostMs, onDiskLost } = this.#deps;
    const isSame = oldestWriteMs !== null && oldestWriteMs === this.#oldestWriteMs;
    this.#oldestWriteMs = oldestWriteMs;
    this.#waitedMs = isSame ? this.#waitedMs + intervalMs : 0;
    if (this.#waitedMs >= diskLostMs) {
      onDiskLost(this.#waitedMs);
    }
  }
}
