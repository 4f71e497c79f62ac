/**
 * Detects a backlog that is longer than the callers' timeouts, and that does not drain by itself. With such a backlog,
 * every call times out. The estimators in `load-estimators.ts` then have no responses to measure, and the callers'
 * retries keep the backlog from shrinking.
 */
import type { ConsensusConfig } from '../../base/config.ts';
import type { LogId, LogIndex, Term } from '../../core/ids.ts';

type Config = Pick<ConsensusConfig, 'electionTimeoutMaxMs' | 'maxQueueDelayMs'>;

/** A backlog drains by itself while fewer than this many entries arrive for each entry that is applied. */
const ARRIVAL_SHARE_MIN = 0.75;

/**
 * A *pass* is one period of measurement. It ends when all entries that were waiting at its start are applied. The next
 * pass covers the entries that have arrived meanwhile.
 */
interface Pass {
  readonly sinceMs: number;
  /** The last entry that was applied, and the last one that was waiting, when the pass began. */
  readonly appliedIndex: LogIndex;
  readonly lastIndex: LogIndex;
  /**
   * The two longest gaps in which nothing was applied. One slow request causes two such stalls without any queue: one
   * while the leader works on it, and one while the followers do.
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

/** The measurements of one term. They ignore stalls, such as a long request or a snapshot's installation. */
export class Backlog {
  readonly term: Term;
  readonly #config: Config;
  #lastAppliedAtMs = Number.NEGATIVE_INFINITY;
  #lastStall: { readonly durationMs: number; readonly endMs: number } | null = null;
  #pass: Pass | null = null;
  #unconfirmed: UnconfirmedCalls | null = null;
  /** The last entry whose caller has given up. The entry may still be on its way from the leader to this node. */
  #abandonedIndex: LogIndex = 0;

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
    // The backlog can only have delayed a call for as long as it has existed.
    return this.#isBacklog(durationMs, nowMs - lastEndMs) ? Math.min(lastWaitMs, durationMs) : 0;
  }

  /** `knownIndex` is the last entry that this node has, or knows to be committed. */
  onApplied(nowMs: number, appliedIndex: LogIndex, knownIndex: LogIndex): void {
    const lastIndex = Math.max(knownIndex, this.#abandonedIndex);
    const gapMs = nowMs - this.#lastAppliedAtMs;
    if (gapMs > this.#config.maxQueueDelayMs) {
      this.#lastStall = { durationMs: gapMs, endMs: nowMs };
    }
    if (this.#stallExplainsUnconfirmed(gapMs)) {
      this.#unconfirmed = null;
    }
    let pass = this.#pass;
    if (pass !== null) {
      if (gapMs > pass.stallMs) {
        pass.secondStallMs = pass.stallMs;
        pass.stallMs = gapMs;
      } else if (gapMs > pass.secondStallMs) {
        pass.secondStallMs = gapMs;
      }
      const arrivedEntries = lastIndex - pass.lastIndex;
      const appliedEntries = appliedIndex - pass.appliedIndex;
      if (arrivedEntries >= ARRIVAL_SHARE_MIN * appliedEntries) {
        pass.delayMs = nowMs - pass.sinceMs - pass.stallMs - pass.secondStallMs;
      } else if (Math.max(pass.delayMs, pass.earlierDelayMs) < this.#config.maxQueueDelayMs) {
        // No backlog so far, so begin a new pass. Say a new leader applies 1,000 entries at once, and then 10 for every
        // 20 that arrive. A pass that included the 1,000 would long show a draining queue, although it grows.
        pass = null;
      }
    }
    this.#lastAppliedAtMs = nowMs;
    if (appliedIndex >= lastIndex) {
      this.#pass = null;
      return;
    }
    // A pass ends when its last entry is applied, or when the log is truncated below that entry.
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
      this.#abandonedIndex = Math.max(this.#abandonedIndex, logId.index);
    }
    const stall = this.#lastStall;
    const pastStallMs = stall !== null && stall.endMs > sinceMs ? stall.durationMs : 0;
    const stallMs = Math.max(nowMs - this.#lastAppliedAtMs, pastStallMs);
    const waitMs = nowMs - sinceMs;
    // Ignore the call if a stall took at least half of its wait. The stall then explains the wait without a queue.
    if (logId === null && stallMs < waitMs / 2) {
      const firstEndMs = this.#unconfirmed?.firstEndMs ?? nowMs;
      this.#unconfirmed = { firstEndMs, lastEndMs: nowMs, lastWaitMs: Math.ceil(waitMs) };
    }
  }

  /**
   * True if a stall of this length explains the unconfirmed calls without a backlog. Say a huge request occupies the
   * connection to the leader for 2 s, and the calls behind it time out. That looks like a backlog until the request
   * reaches the log and stalls it too.
   */
  #stallExplainsUnconfirmed(stallMs: number): boolean {
    const lastWaitMs = this.#unconfirmed?.lastWaitMs ?? 0;
    return stallMs > Math.max(this.#config.maxQueueDelayMs, lastWaitMs / 2);
  }

  /**
   * True if a delay is long and recent enough to be a backlog. A delay below `maxQueueDelayMs` is only a burst. A
   * measurement older than an election timeout points to a missing leader instead.
   */
  #isBacklog(durationMs: number, measuredAgoMs: number): boolean {
    return durationMs >= this.#config.maxQueueDelayMs && measuredAgoMs <= this.#config.electionTimeoutMaxMs;
  }
}
