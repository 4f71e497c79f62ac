/**
 * Requests that wait on a node, from the call to its answer, wherever they are on their way. What is more than the node can
 * do is refused at once: it would only make the others wait, and come too late itself.
 *
 * A burst may wait for `maxQueueDelayMs`. When refusals go on for longer than that, it is no burst, and a long queue only
 * costs time and memory: then it is kept just long enough for the node to stay busy.
 */

import { BusyError } from '../base/errors.ts';
import { Lag } from '../base/lag.ts';
import type { ConsensusConfig } from '../config.ts';
import type { LogIndex } from '../core/ids.ts';
import type { Clock } from '../ports/clock.ts';
import { ApplyPace } from './apply-throughput.ts';
import { Refusals } from './rejection-counter.ts';
import { Pace, QUEUE_MIN } from './throughput-estimator.ts';

/** A request that waits. */
export class Waiting {
  readonly bytes: number;
  readonly sinceMs: number;
  /** How many waited when it came. */
  readonly ahead: number;
  readonly isOwn: boolean;

  constructor({ bytes, sinceMs, ahead, isOwn }: Waiting) {
    this.bytes = bytes;
    this.sinceMs = sinceMs;
    this.ahead = ahead;
    this.isOwn = isOwn;
  }
}

/**
 * - `here`: the caller waits on this node, until this node has applied the request;
 * - `passing`: it waits on this node, for the leader only;
 * - `elsewhere`: it waits in the admission of another node, which keeps its queue short by itself.
 */
export type CallerPlace = 'here' | 'passing' | 'elsewhere';

export interface AdmissionControlDeps {
  readonly clock: Clock;
  readonly config: Pick<ConsensusConfig, 'maxUncommittedBytes' | 'maxQueueDelayMs'>;
  /** Up to here the log is both applied and durable on this node. The rest counts, whether or not anybody waits for it. */
  readonly settledIndex: () => LogIndex;
  readonly log: { readonly lastIndex: LogIndex; logBytesBetween(fromIndex: LogIndex): number };
}

/** What a request costs besides its bytes while it waits. */
const OVERHEAD_BYTES = 128;

/** Small requests take far more memory than they have bytes. */
const WAITING_REQUESTS_MAX = 131_072;

/** The core knows the sizes of no more entries than these. */
const UNSETTLED_ENTRIES_MAX = 65_536;

/** So many may wait for longer than `maxQueueDelayMs`: a disk that stands still for a moment is no overload. */
const LATE_ENTRIES_MAX = 4096;

/** Fewer are no overload: they may wait for a node that catches up. */
const FEW_CALLERS = 32;

/** So many bytes keep a node busy, however few requests they are. */
const QUEUE_BYTES_MIN: number = 8 * 1024 * 1024;

/** Unless a request leaves, nothing changes within this time. */
const REFUSAL_MS = 10;

/** A leader's refusal holds for this part of the time that it names, so that its queue does not run empty. */
const LEADER_SHARE = 0.25;

export class AdmissionControl {
  readonly #parts: AdmissionControlDeps;
  readonly #pace: Pace;
  readonly #refusals: Refusals;
  readonly #applyPace = new ApplyPace();
  /** Of what is committed until it is applied, and of the log until it is settled. */
  readonly #applyLag = new Lag();
  readonly #logLag = new Lag();
  #count = 0;
  #ownCount = 0;
  #bytes = 0;
  #lastTookMs = 0;
  #lastRefusal: BusyError | null = null;
  #leaderBusyMs = Number.NEGATIVE_INFINITY;
  #standing: { readonly error: BusyError; readonly untilMs: number; readonly isLeaders: boolean } | null = null;

  constructor(parts: AdmissionControlDeps) {
    this.#parts = parts;
    this.#refusals = new Refusals(parts.config.maxQueueDelayMs);
    this.#pace = new Pace(parts.config.maxQueueDelayMs);
  }

  /** What waits or is not settled, bytes; `maxUncommittedBytes` is its limit. */
  get bytes(): number {
    return Math.max(this.#bytes, this.#parts.log.logBytesBetween(this.#parts.settledIndex() + 1));
  }

  /** What callers are told before their request is even encoded: many more are refused than served, so it must be cheap. */
  get refusal(): BusyError | null {
    if (this.#standing !== null && this.#parts.clock.nowMs() >= this.#standing.untilMs) {
      this.#standing = null;
    }
    return this.#standing?.error ?? null;
  }

  /**
   * Counts a request until `leave`. A single one may be larger than the limit.
   * @throws BusyError when too much waits, or so many requests that this one would for too long
   */
  enter(
    { byteLength }: Uint8Array,
    timeoutMs: number,
    nowMs: number = this.#parts.clock.nowMs(),
    caller: CallerPlace = 'here',
  ): Waiting {
    const isOwn = caller !== 'elsewhere';
    const bytes = byteLength + OVERHEAD_BYTES;
    const isLasting = this.#refusals.areLasting(nowMs);
    const delayMs = this.#delayMs(nowMs, isLasting, caller);
    const isQueue = this.#ownCount >= QUEUE_MIN || (this.#ownCount > 0 && this.#bytes >= QUEUE_BYTES_MIN);
    const isKeptShort = isLasting && isOwn && isQueue;
    const isTooLong =
      delayMs > this.#parts.config.maxQueueDelayMs || (isKeptShort && delayMs > this.#pace.shortQueueMs);
    const error = this.#lackOfRoom(bytes) ?? this.#lateLog(nowMs) ?? (isTooLong ? tooLong(delayMs) : null);
    if (error !== null) {
      this.#refusals.onRefusal(nowMs, this.#count);
      this.#lastRefusal = error;
      this.#standing = { error, untilMs: nowMs + REFUSAL_MS, isLeaders: false };
      throw error;
    }
    if (delayMs > timeoutMs) {
      throw tooLong(delayMs);
    }
    this.#refusals.onChange(nowMs, this.#count);
    this.#pace.onCall(nowMs, this.#count);
    const waiting = new Waiting({ bytes, sinceMs: nowMs, ahead: this.#count, isOwn });
    this.#bytes += bytes;
    this.#count += 1;
    this.#ownCount += isOwn ? 1 : 0;
    return waiting;
  }

  /** To be called once for each that entered, with when it was answered, if it was. */
  leave(waiting: Waiting, answeredMs: number | null): void {
    if (answeredMs !== null) {
      this.#pace.onAnswer(answeredMs, waiting, this.#count > QUEUE_MIN || this.#standing !== null);
      this.#refusals.onChange(answeredMs, this.#count - 1);
      this.#lastTookMs = answeredMs - waiting.sinceMs;
    }
    this.#bytes -= waiting.bytes;
    this.#count -= 1;
    this.#ownCount -= waiting.isOwn ? 1 : 0;
    if (this.#standing?.isLeaders === false) {
      this.#standing = null;
    }
  }

  onApplied(appliedIndex: LogIndex, committedIndex: LogIndex): void {
    if (appliedIndex < committedIndex) {
      const nowMs = this.#parts.clock.nowMs();
      this.#applyPace.onApplied(nowMs, appliedIndex, committedIndex);
      this.#applyLag.note(nowMs, appliedIndex, committedIndex);
    } else {
      this.#applyPace.onCaughtUp();
      this.#applyLag.clear();
    }
  }

  /** The leader has too much to do: for a moment this node refuses in its place. */
  onLeaderBusy(error: BusyError): void {
    const { clock, config } = this.#parts;
    // A few callers cost the leader nothing, and it may have refused one for its short deadline.
    if (error.retryAfterMs !== null && this.#count >= QUEUE_MIN) {
      const nowMs = clock.nowMs();
      const untilMs = nowMs + LEADER_SHARE * Math.min(error.retryAfterMs, config.maxQueueDelayMs);
      this.#refusals.onRefusal(nowMs, this.#count);
      this.#lastRefusal = error;
      this.#leaderBusyMs = nowMs;
      this.#standing = { error, untilMs, isLeaders: true };
    }
  }

  /**
   * For one that is neither in the log nor on its way there: why it goes no further, if an overload has kept it here for too long. That is
   * soon once the leader refuses, since there it would wait for as long as is allowed.
   */
  overdue({ sinceMs }: Waiting, nowMs: number): BusyError | null {
    const share = (nowMs - sinceMs) / this.#parts.config.maxQueueDelayMs;
    const isOverdue =
      this.#leaderBusyMs >= sinceMs ? share > LEADER_SHARE : share > 1 && this.#refusals.areLasting(nowMs);
    return isOverdue ? this.#lastRefusal : null;
  }

  /** For how long one would wait that comes now. */
  #delayMs(nowMs: number, isLasting: boolean, caller: CallerPlace): number {
    const queueMs = isLasting ? this.#pace.msFor(this.#count) : this.#pace.expectedMs(nowMs, this.#count);
    // Under an overload, a node that is this far behind may never catch up: not even a few are taken.
    const behindMs = isLasting && caller === 'here' ? this.#applyLag.ageMs(nowMs) : 0;
    if (behindMs > this.#parts.config.maxQueueDelayMs) {
      return behindMs;
    }
    if (this.#count < FEW_CALLERS) {
      return queueMs;
    }
    // A node that lags answers many at once, which looks fast. Few go first, and show whether it still does.
    const isLate = isLasting && this.#lastTookMs > this.#parts.config.maxQueueDelayMs;
    const applyMs =
      caller === 'passing'
        ? 0
        : this.#applyPace.msUntil(this.#parts.log.lastIndex, nowMs - this.#parts.config.maxQueueDelayMs);
    return Math.max(queueMs, applyMs, isLate ? this.#lastTookMs : 0);
  }

  #lackOfRoom(bytes: number): BusyError | null {
    const { config } = this.#parts;
    const waitingBytes = this.bytes;
    if (this.#count >= WAITING_REQUESTS_MAX) {
      const message = `${this.#count} requests wait already; retry later`;
      return new BusyError('WAITING_REQUESTS_MAX', message, Math.max(REFUSAL_MS, this.#pace.lastWaitedMs));
    }
    if (waitingBytes > 0 && waitingBytes + bytes > config.maxUncommittedBytes) {
      const message = `${waitingBytes} bytes of requests wait already, the limit is ${config.maxUncommittedBytes}; retry later`;
      return new BusyError('maxUncommittedBytes', message, Math.max(REFUSAL_MS, this.#pace.lastWaitedMs));
    }
    return null;
  }

  /** Answers say nothing of this: others commit without this disk, and callers give up. */
  #lateLog(nowMs: number): BusyError | null {
    const { config, log, settledIndex } = this.#parts;
    const settled = settledIndex();
    this.#logLag.note(nowMs, settled, log.lastIndex);
    const entries = log.lastIndex - settled;
    const isLate = this.#logLag.ageMs(nowMs) > config.maxQueueDelayMs;
    if (entries < (isLate ? LATE_ENTRIES_MAX : UNSETTLED_ENTRIES_MAX)) {
      return null;
    }
    const message = `${entries} entries wait for a quorum, this disk or the state machine; retry later`;
    return new BusyError(isLate ? 'LATE_ENTRIES_MAX' : 'UNSETTLED_ENTRIES_MAX', message, config.maxQueueDelayMs / 2);
  }
}

function tooLong(delayMs: number): BusyError {
  const message = `so many requests wait that this one would for ${Math.round(delayMs)} ms; retry later`;
  return new BusyError('maxQueueDelayMs', message, delayMs);
}
