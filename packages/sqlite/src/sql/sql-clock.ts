/** The time of `'now'` in SQL: the node's own clock while that is right, and otherwise the cluster's time. */
import type { ClockOffset } from 'zlayer-consensus/extension';
import type { Clock, Timers } from 'zlayer-consensus/ports';
import { whenAborted } from 'zlayer-consensus/toolkit';
import { SYSTEM_CLOCK } from '../system/pause.ts';

/** A clock that is wrong by at most this is used as it is. It is the resolution of CURRENT_TIMESTAMP. */
const CLOCK_ERROR_MAX_MS = 1000;
/** A wrong clock is used again once it is this close, so that the time does not alternate between the two. */
const CLOCK_CORRECTED_MS = 100;
const INTERVAL_MS = 500;

/** A comparison with the cluster's time. Both values are relative to the monotonic clock. */
interface Reading {
  readonly clusterAheadMs: number;
  readonly wallAheadMs: number;
}

/** See `NodeHandle.measureClock`. */
export type MeasureClock = () => Promise<ClockOffset | null>;

/**
 * The time for one statement, in milliseconds since 1970. `'system'` means that SQLite's own clock is right. `'unknown'`
 * means that the wall clock has jumped: either it is wrong now, or the monotonic clock has missed a suspension.
 */
export type SqlTime = number | 'system' | 'unknown';

/** All connections of a node or a host share one. */
export class SqlClock {
  readonly #clock: Clock;
  /** Null until the leader's first response. */
  #reading: Reading | 'none' | null = null;
  #toleranceMs = CLOCK_ERROR_MAX_MS;

  /** SQLite reads only the system's clock, so with any other `clock`, the time is never `'system'`. */
  constructor(clock: Clock = SYSTEM_CLOCK) {
    this.#clock = clock;
  }

  /** False until the leader's first response, and between a jump of the wall clock and the next response. */
  get isKnown(): boolean {
    return this.#reading !== null && this.time() !== 'unknown';
  }

  wallMs(): number {
    return this.#clock.wallMs();
  }

  time(): SqlTime {
    const time = this.#readTime();
    // A pause of the thread between reading the two clocks looks like a jump, but only once.
    return time === 'unknown' ? this.#readTime() : time;
  }

  #readTime(): SqlTime {
    const reading = this.#reading;
    if (reading === null || reading === 'none') {
      return this.#ownTime();
    }
    const nowMs = this.#clock.nowMs();
    const wallAheadMs = this.#clock.wallMs() - nowMs;
    if (Math.abs(wallAheadMs - reading.clusterAheadMs) <= this.#toleranceMs) {
      return this.#ownTime();
    }
    return hasJumped(reading.wallAheadMs, wallAheadMs) ? 'unknown' : Math.floor(nowMs + reading.clusterAheadMs);
  }

  /** Takes a new reading. The previous one remains if no leader responds. */
  async compare(measure: MeasureClock): Promise<void> {
    const beforeMs = this.#wallAheadMs();
    const offsetMs = await measure();
    const wallAheadMs = this.#wallAheadMs();
    // After a jump, it is unknown to which of the two clocks the offset refers.
    const isAmbiguous = Math.abs(wallAheadMs - beforeMs) > CLOCK_ERROR_MAX_MS / 4;
    if (offsetMs === 'none') {
      this.#reading = offsetMs;
    } else if (offsetMs !== null && !isAmbiguous) {
      this.#reading = { clusterAheadMs: wallAheadMs + offsetMs, wallAheadMs };
      this.#toleranceMs = Math.abs(offsetMs) > this.#toleranceMs ? CLOCK_CORRECTED_MS : CLOCK_ERROR_MAX_MS;
    }
  }

  #wallAheadMs(): number {
    return this.#clock.wallMs() - this.#clock.nowMs();
  }

  #ownTime(): SqlTime {
    return this.#clock === SYSTEM_CLOCK ? 'system' : this.#clock.wallMs();
  }
}

function hasJumped(beforeMs: number, afterMs: number): boolean {
  return Math.abs(afterMs - beforeMs) > CLOCK_ERROR_MAX_MS;
}

/** Updates a `SqlClock`, with at most one request in flight. */
export class ClockFollower {
  readonly clock: SqlClock;
  readonly #measure: MeasureClock;
  #comparing: Promise<void> | null = null;
  /** Why the latest request has failed, for example because the voters' clocks are split. */
  #failure: string | null = null;

  constructor(clock: SqlClock, measure: MeasureClock) {
    this.clock = clock;
    this.#measure = measure;
  }

  /** Why the time is unknown, or null if it is known. */
  get obstacle(): string | null {
    return this.clock.isKnown ? null : (this.#failure ?? "no leader has told this node the cluster's time");
  }

  refresh(): Promise<void> {
    const finish = (failure: string | null): void => {
      this.#failure = failure;
      this.#comparing = null;
    };
    this.#comparing ??= this.clock.compare(this.#measure).then(
      () => finish(null),
      (error: unknown) => finish(String(Object(error).message)),
    );
    return this.#comparing;
  }

  /** Asks the leader once, unless the time is known. */
  async learn(): Promise<void> {
    if (!this.clock.isKnown) {
      await this.refresh();
    }
  }

  /** Refreshes the clock at intervals, until `stopped` aborts. */
  follow(timers: Timers, stopped: AbortSignal): void {
    const tick = (): void => {
      if (!stopped.aborted) {
        timer = timers.setTimer(INTERVAL_MS, tick);
        void this.refresh();
      }
    };
    let timer = timers.setTimer(0, tick);
    whenAborted(stopped, () => timer.cancel());
  }
}
