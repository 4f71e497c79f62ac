/**
 * Detects a backlog that is longer than the callers' timeouts, and that does not drain by itself. With such a backlog,
 * every call times out. The estimators in `load-estimators.ts` then have no responses to measure, and the callers'
 * retries keep the backlog from shrinking. A backlog can form in two places, which are measured separately:
 *
 * - In the log (`logDelayMs`). If entries 101 to 600 are waiting now, and entry 600 is applied 5 s later, the delay is
 *   5 s. One such measurement is a *pass*. The next pass times the entries that have arrived meanwhile.
 * - On the way from a follower to the leader (`forwardDelayMs`). Calls then keep ending *unconfirmed*: they time out
 *   before the leader has said that it has appended them.
 *
 * A *stall* is a gap in which nothing is applied, as during a long request or a snapshot's installation. It delays
 * calls too, but ends by itself, so both measurements leave it out.
 */
import type { ConsensusConfig } from '../../base/config.ts';
import type { LogId, LogIndex, Term } from '../../core/ids.ts';

type Config = Pick<ConsensusConfig, 'electionTimeoutMaxMs' | 'maxQueueDelayMs'>;

/** A backlog drains by itself while fewer than this many entries arrive for each entry that is applied. */
const DRAINING_ARRIVAL_RATIO = 0.75;

/** Times the entries that were waiting at `sinceMs`, until all of them are applied. */
interface Pass {
  readonly sinceMs: number;
  /** The last entry that was applied, and the last one that was waiting, when the pass began. */
  readonly appliedIndex: LogIndex;
  readonly lastIndex: LogIndex;
  /**
   * The two longest stalls. One slow request causes two stalls without any queue: one while the leader works on it,
   * and one while the followers do.
   */
  stallMs: number;
  secondStallMs: number;
  /** The age of the pass minus its two stalls. Updated only while entries arrive too fast for the backlog to drain. */
  delayMs: number;
  /**
   * `delayMs` of the previous pass. This delay is still reported during the current pass, so that rejections continue
   * until the backlog has drained completely.
   */
  readonly earlierDelayMs: number;
}

/** Consecutive calls on a follower that ended, usually by timeout, before the leader confirmed their append. */
interface UnconfirmedCalls {
  readonly firstEndMs: number;
  readonly lastEndMs: number;
  /** How long the last of these calls had waited when it ended. */
  readonly lastWaitMs: number;
}

/** The measurements of one term. */
export class Backlog {
  readonly term: Term;
  readonly #config: Config;
  #lastAppliedAtMs = Number.NEGATIVE_INFINITY;
  /** The last stall that was longer than `maxQueueDelayMs`. */
  #lastStall: { readonly durationMs: number; readonly endMs: number } | null = null;
  #pass: Pass | null = null;
  #unconfirmed: UnconfirmedCalls | null = null;
  /**
   * The last entry whose caller has given up. Say the leader has confirmed entry 900, but this follower has received
   * only 500 entries, and applied them all. Only this index shows that 400 more are waiting.
   */
  #lastUnansweredIndex: LogIndex = 0;

  constructor(term: Term, config: Config) {
    this.term = term;
    this.#config = config;
  }

  /** How long entries wait until this node applies them; 0 without a backlog. */
  logDelayMs(nowMs: number): number {
    const delayMs = this.#pass === null ? 0 : Math.max(this.#pass.delayMs, this.#pass.earlierDelayMs);
    return this.#isBacklog(delayMs, nowMs - this.#lastAppliedAtMs) ? delayMs : 0;
  }

  /** How long requests wait on their way to the leader, before they are in any log; 0 without a backlog. */
  forwardDelayMs(nowMs: number): number {
    if (this.#unconfirmed === null || this.#stallExplainsUnconfirmed(nowMs - this.#lastAppliedAtMs)) {
      return 0;
    }
    const { firstEndMs, lastEndMs, lastWaitMs } = this.#unconfirmed;
    const durationMs = lastEndMs - firstEndMs;
    // If calls have been timing out for 3 s and the last one waited 10 s, only 3 s of that are known to be a backlog.
    return this.#isBacklog(durationMs, nowMs - lastEndMs) ? Math.min(lastWaitMs, durationMs) : 0;
  }

  /** `knownIndex` is the last entry that this node has, or knows to be committed. */
  onApplied(nowMs: number, appliedIndex: LogIndex, knownIndex: LogIndex): void {
    const lastIndex = Math.max(knownIndex, this.#lastUnansweredIndex);
    const gapMs = nowMs - this.#lastAppliedAtMs;
    if (gapMs > this.#config.maxQueueDelayMs) {
      this.#lastStall = { durationMs: gapMs, endMs: nowMs };
    }
    if (this.#stallExplainsUnconfirmed(gapMs)) {
      this.#unconfirmed = null;
    }
    this.#measurePass(nowMs, gapMs, appliedIndex, lastIndex);
    this.#lastAppliedAtMs = nowMs;
    if (appliedIndex >= lastIndex) {
      this.#pass = null;
      return;
    }
    // A pass ends when its last entry is applied, or when the log is truncated below that entry.
    const pass = this.#pass;
    const continuesPass = pass !== null && appliedIndex < pass.lastIndex && lastIndex >= pass.lastIndex;
    if (!continuesPass) {
      const earlierDelayMs = pass?.delayMs ?? 0;
      this.#pass = {
        sinceMs: nowMs,
        appliedIndex,
        lastIndex,
        stallMs: 0,
        secondStallMs: 0,
        delayMs: 0,
        earlierDelayMs,
      };
    }
  }

  /** Updates the stalls and the delay of the current pass. Drops a pass that drains and has shown no backlog. */
  #measurePass(nowMs: number, gapMs: number, appliedIndex: LogIndex, lastIndex: LogIndex): void {
    const pass = this.#pass;
    if (pass === null) {
      return;
    }
    if (gapMs > pass.stallMs) {
      pass.secondStallMs = pass.stallMs;
      pass.stallMs = gapMs;
    } else if (gapMs > pass.secondStallMs) {
      pass.secondStallMs = gapMs;
    }
    const arrivedEntries = lastIndex - pass.lastIndex;
    const appliedEntries = appliedIndex - pass.appliedIndex;
    const isDraining = arrivedEntries < DRAINING_ARRIVAL_RATIO * appliedEntries;
    if (!isDraining) {
      pass.delayMs = nowMs - pass.sinceMs - pass.stallMs - pass.secondStallMs;
    } else if (Math.max(pass.delayMs, pass.earlierDelayMs) < this.#config.maxQueueDelayMs) {
      // Say a new leader applies 1,000 entries at once, and then 10 for every 20 that arrive. A pass that included the
      // 1,000 would long show a draining queue, although it grows.
      this.#pass = null;
    }
  }

  /**
   * Forgets the unconfirmed calls if a response is timely, which shows that requests reach the leader. Timely means
   * faster than the last unconfirmed call, or than `maxQueueDelayMs`: if that call was aborted after 1 ms, a response
   * in 5 ms is still timely.
   */
  onResponse(latencyMs: number): void {
    if (this.#unconfirmed === null) {
      return;
    }
    const isTimely = latencyMs < Math.max(this.#unconfirmed.lastWaitMs, this.#config.maxQueueDelayMs);
    if (isTimely) {
      this.#unconfirmed = null;
    }
  }

  /**
   * Records that a call on a follower has ended without a result. `logId` is `null` unless the leader has confirmed the
   * append.
   */
  onUnanswered(nowMs: number, { sinceMs, logId }: { readonly sinceMs: number; readonly logId: LogId | null }): void {
    if (logId?.term === this.term) {
      this.#lastUnansweredIndex = Math.max(this.#lastUnansweredIndex, logId.index);
    }
    const stall = this.#lastStall;
    const endedStallMs = stall !== null && stall.endMs > sinceMs ? stall.durationMs : 0;
    const ongoingStallMs = nowMs - this.#lastAppliedAtMs;
    const stallMs = Math.max(ongoingStallMs, endedStallMs);
    const waitMs = nowMs - sinceMs;
    // Ignore the call if a stall took at least half of its wait. The stall then explains the wait without a queue.
    if (logId === null && stallMs < waitMs / 2) {
      const firstEndMs = this.#unconfirmed?.firstEndMs ?? nowMs;
      this.#unconfirmed = { firstEndMs, lastEndMs: nowMs, lastWaitMs: Math.ceil(waitMs) };
    }
  }

  /**
   * True if a stall of this length explains the unconfirmed calls without a backlog. Say a huge request occupies the
   * connection to the leader for 2 s, and the calls behind it time out. That looks like a backlog at first. But the
   * huge request then also takes long to replicate and apply, and this stall shows that it alone was the cause.
   */
  #stallExplainsUnconfirmed(stallMs: number): boolean {
    const lastWaitMs = this.#unconfirmed?.lastWaitMs ?? 0;
    return stallMs > Math.max(this.#config.maxQueueDelayMs, lastWaitMs / 2);
  }

  /**
   * True if a delay is long and recent enough to be a backlog. A delay below `maxQueueDelayMs` is only a burst. A
   * node with a backlog keeps measuring it. After an election timeout of silence, a missing leader is more likely.
   */
  #isBacklog(durationMs: number, measuredAgoMs: number): boolean {
    return durationMs >= this.#config.maxQueueDelayMs && measuredAgoMs <= this.#config.electionTimeoutMaxMs;
  }
}
