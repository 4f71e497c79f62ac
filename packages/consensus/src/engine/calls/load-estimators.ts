/** The measurements from which `admission.ts` decides whether a new proposal would wait too long. */
import type { LogIndex } from '../../core/ids.ts';

/**
 * The margin for detecting a queue. A latency indicates queueing if it exceeds twice the baseline by this much. A queue
 * that clears within this time is ignored.
 */
const QUEUE_MS = 50;

/** Responses are counted over windows of this length. Shorter windows overestimate the sustainable throughput. */
const WINDOW_MS = 250;

/**
 * The length of the periods for which the highest throughput is remembered. The current and the previous period both
 * count, so that a stall does not lower the estimate.
 */
const BEST_PERIOD_MS = 1000;

/**
 * The number of pending proposals at which a queue is assumed. A smaller number of proposals may all be in one batch,
 * so they count as a queue only if their latency is excessive.
 */
export const QUEUE_MIN = 256;

/** Responses that are closer together than this belong to the same batch. */
const BATCH_GAP_MS = 1;

/**
 * The arrival of `count` proposals: its time (`sinceMs`), and the number of proposals that were already pending
 * (`ahead`).
 */
interface Arrival {
  readonly count: number;
  readonly sinceMs: number;
  readonly ahead: number;
}

/**
 * Estimates the queue delay of a new proposal as the number of pending proposals divided by the throughput (Little's
 * law).
 *
 * The observed throughput equals the node's capacity only while there is a queue; otherwise it merely reflects the
 * offered load. The estimator therefore also tracks the *baseline*, which is the latency without any queueing. It
 * reports no delay until latencies well above that baseline show a queue. Of its recent throughput measurements it uses
 * the highest. A low estimate would feed itself: fewer proposals are admitted, so fewer share each disk write, so the
 * throughput really falls, and the next estimate is lower still.
 *
 * Time without a leader or a quorum is excluded: proposals that waited for an election did not wait for each other.
 */
export class ThroughputEstimator {
  readonly #stallThresholdMs: number;
  /** The time of the last response, and the time since which at least one proposal has always been pending. */
  #respondedMs = Number.NEGATIVE_INFINITY;
  #busySinceMs = Number.NEGATIVE_INFINITY;
  /** The end of the last stall. Latency is measured from here for proposals that arrived earlier. */
  #stallEndMs = Number.NEGATIVE_INFINITY;
  /** The latency of a proposal that does not have to queue. */
  #baselineMs = Number.POSITIVE_INFINITY;
  /** The time since which every response has shown queueing; `null` if the last one did not. */
  #queueSinceMs: number | null = null;
  /**
   * The start time and the response count of the current and the previous window. Windows end with a batch of
   * responses: if 100 come every 200 ms, a cut at 250 ms would measure 400 per second instead of 500.
   */
  #windowStartMs = 0;
  #responses = 0;
  #earlierWindowStartMs = 0;
  #earlierResponses = 0;
  /** The throughput, in proposals per ms, and the latency that the last completed proposal observed. */
  #lastPerMs = 0;
  #lastLatencyMs = 0;
  /** The last two gaps between batches of responses. One long gap is a stall; two show the normal batch interval. */
  #pauseMs = 0;
  #earlierPauseMs = 0;
  #bestPerMs = 0;
  #earlierBestPerMs = 0;
  #bestPeriodStartMs = Number.NEGATIVE_INFINITY;

  /** `stallThresholdMs`: a longer gap between responses means that there was no leader or no quorum. */
  constructor(stallThresholdMs: number) {
    this.#stallThresholdMs = stallThresholdMs;
  }

  /** The queue delay that is just enough to keep the node busy, even if it responds in infrequent large batches. */
  get shortQueueMs(): number {
    const batchIntervalMs = Math.min(this.#pauseMs, this.#earlierPauseMs);
    return Math.max(this.#queuedLatencyMs, batchIntervalMs);
  }

  /** A latency above this indicates queueing. */
  get #queuedLatencyMs(): number {
    return 2 * this.#baselineMs + QUEUE_MS;
  }

  /** The latency of the last completed proposal. */
  get lastLatencyMs(): number {
    return this.#lastLatencyMs;
  }

  /** Records that `count` proposals were admitted while `ahead` others were pending. */
  onCall(nowMs: number, ahead: number, count: number): void {
    if (ahead === 0) {
      this.#busySinceMs = nowMs;
    }
    const formsQueue = ahead <= QUEUE_MIN && ahead + count > QUEUE_MIN;
    // Throughput from before a queue formed says nothing about how fast the queue drains.
    if (ahead === 0 || formsQueue) {
      this.#restartWindows(nowMs);
    }
  }

  /** Records a completed proposal. `isQueued` is true if a queue waits behind it, or proposals are being rejected. */
  onResponse(nowMs: number, { count, sinceMs, ahead }: Arrival, isQueued: boolean): void {
    const pauseMs = nowMs - this.#respondedMs;
    const busyPauseMs = Math.min(pauseMs, nowMs - this.#busySinceMs);
    if (busyPauseMs > this.#stallThresholdMs) {
      this.#stallEndMs = nowMs;
      this.#restartWindows(nowMs);
    } else if (pauseMs >= BATCH_GAP_MS && this.#respondedMs - this.#windowStartMs >= WINDOW_MS) {
      this.#rotateWindow();
    }
    if (pauseMs >= BATCH_GAP_MS) {
      this.#earlierPauseMs = this.#pauseMs;
      this.#pauseMs = pauseMs;
    }
    this.#respondedMs = nowMs;
    // Responses at the very start of a window do not count: the work on them was done before the window began.
    if (nowMs - this.#windowStartMs >= BATCH_GAP_MS) {
      this.#responses += count;
    }
    const latencyMs = nowMs - Math.max(sinceMs, this.#stallEndMs);
    this.#lastLatencyMs = latencyMs;
    this.#lastPerMs = (ahead + count) / Math.max(BATCH_GAP_MS, nowMs - sinceMs);
    if (sinceMs >= this.#stallEndMs) {
      // Only a lone proposal raises the baseline, at most to about double, so that one stall has little effect. The
      // first of a burst of 10,000 has none ahead, but shares a slow batch with the rest. If its latency became the
      // baseline, that queue would look normal.
      const isAlone = ahead === 0 && !isQueued;
      const baselineMaxMs = isAlone ? 2 * this.#baselineMs + 1 : this.#baselineMs;
      this.#baselineMs = Math.min(latencyMs, baselineMaxMs);
    }
    const isQueue = ahead >= QUEUE_MIN && latencyMs > this.#queuedLatencyMs;
    if (isQueue || latencyMs > this.#stallThresholdMs) {
      this.#queueSinceMs ??= nowMs;
    } else {
      this.#queueSinceMs = null;
    }
  }

  /** The expected delay behind `ahead` proposals; 0 if there is no queue, or if the node is stalled. */
  expectedMs(nowMs: number, ahead: number): number {
    const isQueue = this.#queueSinceMs !== null && nowMs - this.#queueSinceMs >= QUEUE_MS;
    const isResponding = nowMs - this.#respondedMs <= this.#stallThresholdMs;
    return isQueue && isResponding ? this.msFor(ahead) : 0;
  }

  /** The time that `count` proposals take at the best recent throughput; 0 before the first response. */
  msFor(count: number): number {
    const countedMs = Math.max(QUEUE_MS, this.#respondedMs - this.#earlierWindowStartMs);
    const perMs = (this.#earlierResponses + this.#responses) / countedMs;
    const bestPerMs = Math.max(perMs, this.#lastPerMs, this.#bestPerMs, this.#earlierBestPerMs);
    return bestPerMs === 0 ? 0 : count / bestPerMs;
  }

  #restartWindows(nowMs: number): void {
    this.#windowStartMs = nowMs;
    this.#earlierWindowStartMs = nowMs;
    this.#responses = 0;
    this.#earlierResponses = 0;
  }

  #rotateWindow(): void {
    const endMs = this.#respondedMs;
    const perMs = this.#responses / (endMs - this.#windowStartMs);
    if (endMs - this.#bestPeriodStartMs > BEST_PERIOD_MS) {
      this.#earlierBestPerMs = this.#bestPerMs;
      this.#bestPerMs = 0;
      this.#bestPeriodStartMs = endMs;
    }
    this.#bestPerMs = Math.max(this.#bestPerMs, perMs);
    this.#earlierWindowStartMs = this.#windowStartMs;
    this.#earlierResponses = this.#responses;
    this.#windowStartMs = endMs;
    this.#responses = 0;
  }
}

/**
 * The length of a window in which the apply rate is measured. The faster of the last two windows counts, because a
 * pause or an expensive request may dominate a single window.
 */
const APPLY_WINDOW_MS = 25;

/**
 * Measures how fast this node applies entries while it lags behind the commit index. This reveals a slow state machine
 * sooner than response latency does, and it includes entries that were proposed on other nodes.
 */
export class ApplyRateEstimator {
  #windowStartMs = Number.NEGATIVE_INFINITY;
  #appliedAtWindowStart: LogIndex = 0;
  #committedAtWindowStart: LogIndex = 0;
  /** Entries per millisecond in the last two windows; `Infinity` for a window in which the node kept up. */
  #perMs = Number.POSITIVE_INFINITY;
  #earlierPerMs = Number.POSITIVE_INFINITY;
  /** The arguments of the last call to `onApplied`. */
  #lastAppliedIndex: LogIndex = 0;
  #lastCommittedIndex: LogIndex = 0;

  /**
   * Estimates the time needed to apply all committed entries and the log up to `lastIndex`. Returns 0 if the node keeps
   * up, or if it has applied nothing since `activeSinceMs`, in which case it is waiting for something else.
   */
  msUntil(lastIndex: LogIndex, activeSinceMs: number): number {
    const entries = Math.max(lastIndex, this.#lastCommittedIndex) - this.#lastAppliedIndex;
    return this.#windowStartMs < activeSinceMs ? 0 : entries / Math.max(this.#perMs, this.#earlierPerMs);
  }

  onApplied(nowMs: number, appliedIndex: LogIndex, committedIndex: LogIndex): void {
    this.#lastAppliedIndex = appliedIndex;
    this.#lastCommittedIndex = committedIndex;
    if (nowMs - this.#windowStartMs >= APPLY_WINDOW_MS) {
      const appliedEntries = appliedIndex - this.#appliedAtWindowStart;
      // If entries from before the window are still waiting, the node was never idle, so the rate is its capacity.
      const wasBusyThroughout = appliedEntries > 0 && appliedIndex < this.#committedAtWindowStart;
      this.#earlierPerMs = this.#perMs;
      this.#perMs = wasBusyThroughout ? appliedEntries / (nowMs - this.#windowStartMs) : Number.POSITIVE_INFINITY;
      this.#windowStartMs = nowMs;
      this.#appliedAtWindowStart = appliedIndex;
      this.#committedAtWindowStart = committedIndex;
    }
  }

  onCaughtUp(): void {
    this.#windowStartMs = Number.NEGATIVE_INFINITY;
    this.#committedAtWindowStart = 0;
  }
}

/**
 * An overload ends once the queue has been short for `RELIEF_MS`. The queue is short if its length is at most this
 * fraction of its length at the last rejection.
 */
const SHORT_SHARE = 0.25;
const RELIEF_MS = 200;

/** An overload also ends after `QUIET_BURSTS * burstMs` without a rejection. */
const QUIET_BURSTS = 4;

/**
 * Distinguishes a sustained overload from a burst, as CoDel does (RFC 8289). An overload is sustained if rejections
 * continue for longer than `burstMs` and the queue does not stay short between them.
 */
export class OverloadDetector {
  readonly #burstMs: number;
  #firstRejectionMs = Number.NEGATIVE_INFINITY;
  #lastRejectionMs = Number.NEGATIVE_INFINITY;
  /** The queue length at the last rejection, and the time since which the queue has been short. */
  #lengthAtRejection = 0;
  #shortSinceMs = Number.POSITIVE_INFINITY;

  constructor(burstMs: number) {
    this.#burstMs = burstMs;
  }

  onRejection(nowMs: number, queueLength: number): void {
    if (this.#isOver(nowMs)) {
      this.#firstRejectionMs = nowMs;
    }
    this.#lastRejectionMs = nowMs;
    this.#lengthAtRejection = queueLength;
    this.#shortSinceMs = queueLength === 0 ? nowMs : Number.POSITIVE_INFINITY;
  }

  /** Called with the queue length whenever a proposal is admitted or completes. */
  onChange(nowMs: number, queueLength: number): void {
    if (queueLength <= SHORT_SHARE * this.#lengthAtRejection) {
      this.#shortSinceMs = Math.min(this.#shortSinceMs, nowMs);
    } else if (!this.#isOver(nowMs)) {
      this.#shortSinceMs = Number.POSITIVE_INFINITY;
    }
  }

  isSustained(nowMs: number): boolean {
    return !this.#isOver(nowMs) && this.#lastRejectionMs - this.#firstRejectionMs > this.#burstMs;
  }

  #isOver(nowMs: number): boolean {
    const isQuiet = nowMs - this.#lastRejectionMs > QUIET_BURSTS * this.#burstMs;
    const isRelieved = nowMs - this.#shortSinceMs > RELIEF_MS;
    return isQuiet || isRelieved;
  }
}
