/** Time, timers and randomness. `base/system` has the real implementations; simulators provide deterministic ones. */

/** The source of the current time. */
export interface Clock {
  /** Returns monotonic time in fractional milliseconds. It never decreases, and is unrelated to the wall clock. */
  nowMs(): number;
  /** Returns the wall clock in milliseconds since 1970. It may jump in either direction. */
  wallMs(): number;
  /**
   * Returns the CPU time that this thread has used, in fractional milliseconds. Without this method, all the time that
   * passes during a command or query counts as its own.
   */
  cpuMs?(): number;
}

/** A pending timer. */
export interface TimerHandle {
  /** Cancels the timer. Does nothing if it has already fired. */
  cancel(): void;
}

/**
 * Schedules callbacks. A node uses no other timers, so that a simulator can control time. A callback must not inherit the
 * `AsyncLocalStorage` context in which it was scheduled.
 */
export interface Timers {
  /**
   * Runs `callback` once, after about `delayMs` milliseconds. Like `setTimeout`, the system timers may fire up to 1 ms
   * early. They also cap the delay at 2^31 - 1 ms. Read the clock if the elapsed time matters.
   */
  setTimer(delayMs: number, callback: () => void): TimerHandle;
  /** Runs `callback` after pending I/O has been processed, like `setImmediate`. Callbacks run in call order. */
  scheduleImmediate(callback: () => void): void;
  /**
   * Probes the thread pool, in which file operations run, with a job that needs no disk. Returns true if the previous probe
   * has had to wait. A node calls this method repeatedly while a storage operation is overdue. Omit it if there is no
   * such pool.
   */
  isThreadPoolBlocked?(): boolean;
  /**
   * Returns a number that rises with each uncaught exception or unhandled rejection on this event loop. A node
   * compares it before and after an attempt of an effect. Omit it if these always end the process.
   */
  countUncaughtExceptions?(): number;
}

/** The source of randomness. */
export interface Random {
  /** Returns a uniform random number in [0, 1). */
  next(): number;
  /** Returns a globally unique identifier, such as a random UUID. Outside of tests, it must be unpredictable. */
  uniqueId(): string;
}

/** Replacements for the system's clock, timers and random source, for simulations. Each defaults to the system's. */
export interface NodePorts {
  readonly clock?: Clock | undefined;
  readonly timers?: Timers | undefined;
  readonly random?: Random | undefined;
}
