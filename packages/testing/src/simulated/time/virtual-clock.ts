/**
 * The timers and the event loop of a process in virtual time. As in Node.js, each iteration runs the due timers, then
 * I/O callbacks, then immediates. A subclass decides how time passes, and when the callbacks run.
 */
import type { Clock, TimerHandle, Timers } from 'zlayer-consensus/ports';

/** The correct wall clock time when virtual time starts. */
export const WALL_START_MS = 1_700_000_000_000;

/** A timer may fire this much early, to absorb rounding errors in the conversion between clocks. */
const TOLERANCE_MS = 1e-6;

type Callback = () => void;

interface VirtualTimer {
  readonly dueMs: number;
  readonly callback: Callback;
}

type Phase = 'idle' | 'timers' | 'io' | 'immediates';

export abstract class VirtualClock implements Clock, Timers {
  /** Sorted by due time, with the earliest last. */
  readonly #timers: VirtualTimer[] = [];
  #io: Callback[] = [];
  #immediates: Callback[] = [];
  #phase: Phase = 'idle';
  /** The callbacks that were queued when the current phase began. */
  #batch: Callback[] = [];
  #batchAt = 0;
  #isAlive = true;

  abstract nowMs(): number;

  abstract wallMs(): number;

  /** Called after a timer, an I/O callback or an immediate was added. */
  protected abstract onQueued(): void;

  get isAlive(): boolean {
    return this.#isAlive;
  }

  /** The number of pending timers. */
  get timerCount(): number {
    return this.#timers.length;
  }

  /** The due time of the next timer; `Infinity` if there is none. */
  get nextTimerMs(): number {
    return this.#timers.at(-1)?.dueMs ?? Number.POSITIVE_INFINITY;
  }

  /** As in Node.js, the delay is at least one millisecond, so a timer never fires in the iteration that set it. */
  setTimer(delayMs: number, callback: Callback): TimerHandle {
    if (!this.#isAlive) {
      return { cancel: () => undefined };
    }
    const dueMs = this.nowMs() + Math.max(1, delayMs);
    let timer: VirtualTimer | null = { dueMs, callback };
    const position = this.#timers.findLastIndex((other) => other.dueMs > dueMs) + 1;
    this.#timers.splice(position, 0, timer);
    this.onQueued();
    return {
      cancel: () => {
        if (timer !== null) {
          this.#remove(timer);
          timer = null;
        }
      },
    };
  }

  scheduleImmediate(callback: Callback): void {
    if (this.#isAlive) {
      this.#immediates.push(callback);
      this.onQueued();
    }
  }

  /** Queues a callback for the next I/O phase, like data that is waiting in a socket. */
  io(callback: Callback): void {
    if (this.#isAlive) {
      this.#io.push(callback);
      this.onQueued();
    }
  }

  /** Kills the process and drops all its pending callbacks. */
  kill(): void {
    this.#isAlive = false;
    this.#timers.length = 0;
    this.#io = [];
    this.#immediates = [];
    this.#beginPhase('idle', []);
  }

  /** True if an iteration is in progress, or if an I/O callback or an immediate is waiting for the next one. */
  protected get hasWork(): boolean {
    return this.#phase !== 'idle' || this.#io.length > 0 || this.#immediates.length > 0;
  }

  /** True if the loop has something to do at the current time. */
  protected get isBusy(): boolean {
    return this.hasWork || this.#isTimerDue();
  }

  /**
   * Takes the next callback of the current iteration, or begins an iteration. Returns `null` at the end of an
   * iteration, or if there is nothing to do.
   */
  protected takeCallback(): Callback | null {
    if (this.#phase === 'idle') {
      if (!this.isBusy) {
        return null;
      }
      this.#phase = 'timers';
    }
    if (this.#phase === 'timers') {
      const callback = this.takeDueTimer();
      if (callback !== null) {
        return callback;
      }
      this.#beginPhase('io', this.#io);
      this.#io = [];
    }
    if (this.#phase === 'io' && this.#batchAt === this.#batch.length) {
      this.#beginPhase('immediates', this.#immediates);
      this.#immediates = [];
    }
    const callback = this.#batch[this.#batchAt];
    if (callback === undefined) {
      this.#phase = 'idle';
      return null;
    }
    this.#batchAt += 1;
    return callback;
  }

  /** Takes the callback of the earliest timer, if that is due. */
  protected takeDueTimer(): Callback | null {
    return this.#isTimerDue() ? (this.#timers.pop()?.callback ?? null) : null;
  }

  #beginPhase(phase: Phase, batch: Callback[]): void {
    this.#phase = phase;
    this.#batch = batch;
    this.#batchAt = 0;
  }

  #isTimerDue(): boolean {
    return this.#timers.length > 0 && this.nextTimerMs <= this.nowMs() + TOLERANCE_MS;
  }

  #remove(timer: VirtualTimer): void {
    const position = this.#timers.indexOf(timer);
    if (position !== -1) {
      this.#timers.splice(position, 1);
    }
  }
}
