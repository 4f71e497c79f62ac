/** Looks for what a node can't feel itself: a hanging disk, a slow state machine, a blocked event loop. */
import type { Clock, TimerHandle, Timers } from '../ports/clock.ts';
import type { Observer } from '../ports/telemetry.ts';

export interface WatchdogParts {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly observer: Observer;
  /** How often to look; also what counts as slow, ms. */
  readonly intervalMs: number;
  /** A write older than this costs the leadership, ms. */
  readonly diskHangMs: number;
  /** A write that is not answered for so long will never be, ms. */
  readonly diskLostMs: number;
  /** When the oldest write under way was started, monotonic ms; `null` when there is none. */
  readonly oldestWriteMs: () => number | null;
  readonly applyStartedMs: () => number | null;
  /** Every interval, for whoever else has to look. */
  readonly onLook: () => void;
  readonly onSlow: (what: 'disk' | 'apply' | 'event-loop', ms: number) => void;
  readonly onDiskHang: () => void;
  readonly onDiskLost: (ms: number) => void;
}

export class Watchdog {
  readonly #parts: WatchdogParts;
  #timer: TimerHandle | null = null;
  #dueMs = 0;
  #oldestWriteMs: number | null = null;
  /** How long this node has been waiting for that write while it was awake: a process may stand still for hours. */
  #waitedMs = 0;

  constructor(parts: WatchdogParts) {
    this.#parts = parts;
  }

  start(): void {
    const { clock, timers, intervalMs } = this.#parts;
    this.#dueMs = clock.nowMs() + intervalMs;
    this.#timer = timers.setTimer(intervalMs, () => this.#look());
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timer = null;
  }

  #look(): void {
    if (this.#timer === null) {
      return;
    }
    const { clock, observer, intervalMs, diskHangMs, oldestWriteMs, applyStartedMs, onLook, onSlow, onDiskHang } =
      this.#parts;
    const nowMs = clock.nowMs();
    const lateMs = Math.max(0, nowMs - this.#dueMs);
    observer.record('event-loop.late.ms', lateMs);
    if (lateMs > intervalMs) {
      onSlow('event-loop', lateMs);
    }
    const writeMs = nowMs - (oldestWriteMs() ?? nowMs);
    if (writeMs > intervalMs) {
      onSlow('disk', writeMs);
    }
    if (writeMs > diskHangMs) {
      onDiskHang();
    }
    this.#lookForLostWrite(oldestWriteMs());
    const applyMs = nowMs - (applyStartedMs() ?? nowMs);
    if (applyMs > intervalMs) {
      onSlow('apply', applyMs);
    }
    onLook();
    this.start();
  }

  #lookForLostWrite(oldestWriteMs: number | null): void {
    const { intervalMs, diskLostMs, onDiskLost } = this.#parts;
    const isSame = oldestWriteMs !== null && oldestWriteMs === this.#oldestWriteMs;
    this.#oldestWriteMs = oldestWriteMs;
    this.#waitedMs = isSame ? this.#waitedMs + intervalMs : 0;
    if (this.#waitedMs >= diskLostMs) {
      onDiskLost(this.#waitedMs);
    }
  }
}
