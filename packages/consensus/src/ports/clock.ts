/** Time, as the runtime sees it. The real one is in `system`; a simulator brings its own. */

export interface Clock {
  /** Monotonic milliseconds with a fraction; never goes back, unrelated to the wall clock. */
  nowMs(): number;
  /** Wall clock: milliseconds since 1970. May jump. */
  wallMs(): number;
}

/** A timer that has not run yet. */
export interface TimerHandle {
  /** Cancels the callback. Harmless if it already ran. */
  cancel(): void;
}

/** A node does all its waiting through this, so that simulators can replace it. */
export interface Timers {
  /** Runs `callback` once, `delayMs` or more from now. */
  setTimer(delayMs: number, callback: () => void): TimerHandle;
  /** Runs `callback` in this turn of the event loop, after the waiting I/O has been read; in order of the calls. */
  scheduleImmediate(callback: () => void): void;
}

/** Randomness, as the runtime sees it. */
export interface Random {
  /** Uniform in [0, 1). */
  next(): number;
  /** A new identifier that no other node will ever make: 128 random bits as text. */
  uniqueId(): string;
}
