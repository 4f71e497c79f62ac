/**
 * Bounds the writes that a client has in flight. A request cannot be taken back from a socket, so on a full link or a
 * starved node, each would be executed after its timeout, and its retry would wait behind it. The excess waits in the
 * client instead, where it expires at no cost to the cluster.
 *
 * The window shrinks by one for each write that ends without a response, and grows with each response, as TCP's does.
 * A pause or a failover therefore changes little, while lasting timeouts leave one write at a time. A write that is
 * refused with `retryAfterMs` shrinks it too, and closes it for that time.
 *
 * Writes to different groups do not share their fate: those to a group without a quorum would fill the window, and keep
 * the others out. While writes wait, the client of groups therefore sends a *marker*, a small request behind those in
 * flight. Its response shows that the host has read them, so they leave the window. Each group therefore has a window
 * of its own in front of the client's, and a refusal closes only that one.
 */

import { whenAborted } from '../base/abort.ts';
import type { Deadline } from '../base/deadline.ts';
import { BusyError } from '../base/errors.ts';
import type { Clock, Timers } from '../base/ports/clock.ts';
import { sleep } from '../base/retry.ts';

/**
 * A hidden option of `ConsensusClient.propose`: the write does not wait for room. It is for callers that have one small
 * write in flight at a time, such as the renewal of leases.
 */
export const SKIPS_WRITE_WINDOW: unique symbol = Symbol('skipsWriteWindow');

const INITIAL_WRITES = 256;

/**
 * Less than half of what a session may have pending. If all responses arrive at once, the next writes take their
 * numbers before the previous ones have been released.
 */
const WINDOW_WRITES_MAX = 1792;

/** The last write may exceed this. With one of `maxRequestBytes`, the writes still fit into the default send queue. */
const WINDOW_BYTES_MAX = 16 * 1024 * 1024;

/** The limit on the waiting writes. Each counts with `WAITER_BYTES` more than its size, which also limits their number. */
const WAITING_WRITE_BYTES_MAX = 64 * 1024 * 1024;
const WAITER_BYTES = 512;

/** A wait, or the delay of a response beyond the fastest one, is long once it has taken this share of the timeout. */
const SLOW_SHARE = 1 / 4;

/** The writes that entered the window between two markers. */
interface Cohort {
  /** The number of these writes that count as in flight. */
  count: number;
  bytes: number;
  isRead: boolean;
}

/** The place of one write in the window. */
export interface WriteSlot {
  readonly cohort: Cohort;
  readonly enteredMs: number;
  readonly bytes: number;
}

interface Waiter {
  readonly deadline: Deadline;
  readonly bytes: number;
  readonly admit: (slot: WriteSlot) => void;
  older: Waiter | null;
  newer: Waiter | null;
}

export interface WriteWindowDeps {
  readonly clock: Clock;
  readonly timers: Timers;
  /** Aborts when the client is closed. */
  readonly closed: AbortSignal;
  /** The size of the waiting writes. All windows of a client share it. */
  readonly waiting: { bytes: number };
  /** The error of the latest failed attempt to reach the cluster, if no call has succeeded since. */
  readonly lastError: () => Error | null;
  /** Resolves with the response to a marker. `null` if all writes go to one Raft group. */
  readonly sendMarker: (() => Promise<unknown>) | null;
}

export class WriteWindow {
  readonly #deps: WriteWindowDeps;
  #size = INITIAL_WRITES;
  #inFlight = 0;
  #inFlightBytes = 0;
  /** The number of refusals whose `retryAfterMs` has not passed. */
  #closureCount = 0;
  /** The shortest time to a response so far. That much is the distance to the cluster, and not a queue. */
  #fastestMs = Number.POSITIVE_INFINITY;
  /** The time to the latest response; infinite after a silence. */
  #latestMs = Number.POSITIVE_INFINITY;
  #oldest: Waiter | null = null;
  #newest: Waiter | null = null;
  /** The waiting writes that were sent before. They go first, because a session limits how many may overtake them. */
  readonly #retries = new Set<Waiter>();
  /** True from a long or failed wait until no waiter is left. See `#nextWaiter`. */
  #isShedding = false;
  #cohort: Cohort = { count: 0, bytes: 0, isRead: false };
  /** The earlier cohorts whose writes may be unread. */
  #marked: Cohort[] = [];
  #isMarking = false;

  constructor(deps: WriteWindowDeps) {
    this.#deps = deps;
  }

  /** Returns a slot for a write; `null` if it must `wait`. Pass every slot to `leave`. */
  tryEnter(bytes: number): WriteSlot | null {
    return this.#hasRoom ? this.#enter(bytes) : null;
  }

  /**
   * Resolves with a slot once there is room.
   * @param signal - Aborts with the caller's signal or at the deadline.
   * @throws BusyError if `signal` aborts first, or too many writes wait
   */
  wait(deadline: Deadline, signal: AbortSignal, bytes: number, isRetry = false): Promise<WriteSlot> {
    const { waiting } = this.#deps;
    const isFull = waiting.bytes + bytes + WAITER_BYTES > WAITING_WRITE_BYTES_MAX;
    if (signal.aborted || (isFull && !isRetry)) {
      return Promise.reject(this.#busyError());
    }
    const { promise, resolve, reject } = Promise.withResolvers<WriteSlot>();
    const stopListening = whenAborted(signal, () => {
      this.#isShedding = true;
      this.#remove(waiter);
      reject(this.#busyError());
    });
    const admit = (slot: WriteSlot): void => {
      stopListening();
      resolve(slot);
    };
    const waiter: Waiter = { deadline, bytes, admit, older: this.#newest, newer: null };
    if (this.#newest !== null) {
      this.#newest.newer = waiter;
    }
    this.#oldest ??= waiter;
    this.#newest = waiter;
    waiting.bytes += bytes + WAITER_BYTES;
    if (isRetry) {
      this.#retries.add(waiter);
    }
    void this.#mark();
    return promise;
  }

  /** Widens the window after a write has succeeded. Call it before `leave`. */
  onResponse({ enteredMs }: WriteSlot, { timeoutMs }: Deadline): void {
    const tookMs = this.#deps.clock.nowMs() - enteredMs;
    this.#latestMs = tookMs;
    this.#fastestMs = Math.min(this.#fastestMs, tookMs);
    const isSlow = tookMs - this.#fastestMs > SLOW_SHARE * (timeoutMs - this.#fastestMs);
    const isFull = this.#inFlight >= this.#size;
    const mayGrow = isFull || (this.#size < INITIAL_WRITES && !isSlow);
    // While it is closed, the responses only drain the queue that has caused the refusal.
    if (mayGrow && this.#closureCount === 0) {
      this.#size = Math.min(WINDOW_WRITES_MAX, this.#size + (isSlow ? 1 / this.#size : 1));
    }
  }

  /** Narrows the window after a write was sent, and its call has ended without a response. Call it before `leave`. */
  onSilence({ cohort }: WriteSlot): void {
    if (!cohort.isRead) {
      this.#shrink();
      this.#latestMs = Number.POSITIVE_INFINITY;
    }
  }

  /** Narrows the window after a write was refused, and admits none for `closedMs`. Call it before `leave`. */
  onRefusal(closedMs: number): void {
    const reopen = (): void => {
      this.#closureCount -= 1;
      this.#admitWaiters();
    };
    this.#shrink();
    this.#closureCount += 1;
    // Once the client is closed, the waiting writes must be admitted in order to fail.
    sleep(this.#deps.timers, closedMs, this.#deps.closed).then(reopen, reopen);
  }

  leave({ cohort, bytes }: WriteSlot): void {
    if (!cohort.isRead) {
      cohort.count -= 1;
      cohort.bytes -= bytes;
      this.#inFlight -= 1;
      this.#inFlightBytes -= bytes;
    }
    this.#admitWaiters();
  }

  get #hasRoom(): boolean {
    return this.#inFlight < this.#size && this.#inFlightBytes < WINDOW_BYTES_MAX && this.#closureCount === 0;
  }

  #shrink(): void {
    // A few large writes fill the window long before their number does.
    const usedSize = this.#inFlightBytes < WINDOW_BYTES_MAX ? this.#size : Math.min(this.#size, this.#inFlight);
    this.#size = Math.max(1, usedSize - 1);
  }

  #enter(bytes: number): WriteSlot {
    this.#inFlight += 1;
    this.#inFlightBytes += bytes;
    this.#cohort.count += 1;
    this.#cohort.bytes += bytes;
    return { cohort: this.#cohort, enteredMs: this.#deps.clock.nowMs(), bytes };
  }

  #admitWaiters(): void {
    while (this.#hasRoom) {
      const waiter = this.#nextWaiter();
      if (waiter === null) {
        return;
      }
      const nowMs = this.#deps.clock.nowMs();
      const { startedMs, timeoutMs } = waiter.deadline;
      this.#isShedding ||= nowMs - startedMs > SLOW_SHARE * timeoutMs;
      this.#remove(waiter);
      waiter.admit(this.#enter(waiter.bytes));
    }
  }

  /**
   * While shedding, the newest write goes first, because it can still succeed. If the oldest can too, as after a pause, it
   * keeps its turn.
   */
  #nextWaiter(): Waiter | null {
    const [retry] = this.#retries;
    if (retry !== undefined) {
      return retry;
    }
    if (!this.#isShedding || this.#oldest === null) {
      return this.#oldest;
    }
    const { remainingMs, timeoutMs } = this.#oldest.deadline;
    const hasEnoughTime = remainingMs > this.#latestMs + SLOW_SHARE * timeoutMs;
    return hasEnoughTime ? this.#oldest : this.#newest;
  }

  #remove(waiter: Waiter): void {
    const { older, newer, bytes } = waiter;
    if (older === null) {
      this.#oldest = newer;
    } else {
      older.newer = newer;
    }
    if (newer === null) {
      this.#newest = older;
    } else {
      newer.older = older;
    }
    this.#retries.delete(waiter);
    this.#deps.waiting.bytes -= bytes + WAITER_BYTES;
    this.#isShedding &&= this.#oldest !== null;
  }

  /** Sends one marker after another while writes wait. After a failure, the next write that must wait starts again. */
  async #mark(): Promise<void> {
    const { sendMarker } = this.#deps;
    if (sendMarker === null || this.#isMarking) {
      return;
    }
    this.#isMarking = true;
    while (this.#oldest !== null) {
      this.#marked = [...this.#marked, this.#cohort].filter(({ count }) => count > 0);
      this.#cohort = { count: 0, bytes: 0, isRead: false };
      // The writes themselves report whatever makes a marker fail.
      const hasResponse = await sendMarker().then(
        () => true,
        () => false,
      );
      if (!hasResponse) {
        break;
      }
      for (const cohort of this.#marked.splice(0)) {
        cohort.isRead = true;
        this.#inFlight -= cohort.count;
        this.#inFlightBytes -= cohort.bytes;
      }
      this.#admitWaiters();
      // The admitted writes must be sent before the next marker.
      await Promise.resolve();
    }
    this.#isMarking = false;
  }

  #busyError(): BusyError {
    const cause = this.#deps.lastError();
    const detail = cause === null ? '' : ` (${cause.message})`;
    const problem = this.#closureCount > 0 ? 'were refused for overload' : 'have no response yet';
    return new BusyError('requests', `earlier writes of this client ${problem}${detail}; retry later`);
  }
}
