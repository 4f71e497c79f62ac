/**
 * Detects a backlog that is longer than the callers' timeouts, and that does not drain by itself. With such a backlog,
 * every call times out. The estimators in `load-estimators.ts` then have no responses to measure, and the callers'
 * retries keep the backlog from shrinking.
 */
import type { ConsensusConfig } from '../../base/config.ts';
import type { LogId, LogIndex, Term } from '../../core/ids.ts';

type Config = Pick<ConsensusConfig, 'electionTimeoutMaxMs' | 'maxQueueDelayMs'>;

/**
 * A backlog is considered to drain by itself while the ratio of arriving entries to applied entries is below this
 * value.
 */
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
   * The two longest times in which nothing was applied. There are two because one long request stalls first the leader,
   * and then its followers.
   */
  stallMs: number;
  secondStallMs: number;
  /**
   * How long entries have been arriving too fast for the backlog to drain (see `ARRIVAL_SHARE_MIN`), not counting the
   * two stalls.
   */
  delayMs: number;
  /**
   * `delayMs` of the previous pass. This delay is still reported during the current pass, so that rejections continue
   * until the backlog has drained completely.
   */
  readonly earlierDelayMs: number;
}

/** A series of calls that have ended before the leader confirmed their arrival. */
interface UnconfirmedCalls {
  readonly firstEndMs: number;
  readonly lastEndMs: number;
  readonly lastWaitMs: number;
}

/** The measurements of one term. They ignore stalls, such as a long request or a snapshot's installation. */
export class Backlog {
  readonly term: Term;
  readonly #config: Config;
  #appliedMs = Number.NEGATIVE_INFINITY;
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
    return this.#isBacklog(delayMs, nowMs - this.#appliedMs) ? delayMs : 0;
  }

  /** How long requests wait on their way to the leader, before they are in any log; 0 without a backlog. */
  forwardDelayMs(nowMs: number): number {
    if (this.#unconfirmed === null || this.#explainsUnconfirmed(nowMs - this.#appliedMs)) {
      return 0;
    }
    const { firstEndMs, lastEndMs, lastWaitMs } = this.#unconfirmed;
    const durationMs = lastEndMs - firstEndMs;
    return this.#isBacklog(durationMs, nowMs - lastEndMs) ? Math.min(lastWaitMs, durationMs) : 0;
  }

  /** `knownIndex` is the last entry that this node has, or knows to be committed. */
  onApplied(nowMs: number, appliedIndex: LogIndex, knownIndex: LogIndex): void {
    const lastIndex = Math.max(knownIndex, this.#abandonedIndex);
    const gapMs = nowMs - this.#appliedMs;
    if (gapMs > this.#config.maxQueueDelayMs) {
      this.#lastStall = { durationMs: gapMs, endMs: nowMs };
    }
    if (this.#explainsUnconfirmed(gapMs)) {
      this.#unconfirmed = null;
    }
    let pass = this.#pass;
    if (pass !== null) {
      pass.secondStallMs = Math.max(pass.secondStallMs, Math.min(pass.stallMs, gapMs));
      pass.stallMs = Math.max(pass.stallMs, gapMs);
      const arrivedEntries = lastIndex - pass.lastIndex;
      const appliedEntries = appliedIndex - pass.appliedIndex;
      if (arrivedEntries >= ARRIVAL_SHARE_MIN * appliedEntries) {
        pass.delayMs = nowMs - pass.sinceMs - pass.stallMs - pass.secondStallMs;
      } else if (Math.max(pass.delayMs, pass.earlierDelayMs) < this.#config.maxQueueDelayMs) {
        // There is no backlog so far, so begin a new pass. Otherwise a quick start, such as the first commit of a new
        // leader, would hide that the queue grows afterwards.
        pass = null;
      }
    }
    this.#appliedMs = nowMs;
    if (appliedIndex >= lastIndex) {
      this.#pass = null;
      return;
    }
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
   * Ends the series of unconfirmed calls if a response is timely, which shows that requests reach the leader. A
   * response is timely if it took less than the wait of the last unconfirmed call, or less than `maxQueueDelayMs`. The
   * second limit is needed because that call may have been rejected or aborted after a very short wait.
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
    const stallMs = Math.max(nowMs - this.#appliedMs, pastStallMs);
    const waitMs = nowMs - sinceMs;
    // Ignore the call if a stall took at least half of its wait. The stall then explains the wait without a queue.
    if (logId === null && stallMs < waitMs / 2) {
      const firstEndMs = this.#unconfirmed?.firstEndMs ?? nowMs;
      this.#unconfirmed = { firstEndMs, lastEndMs: nowMs, lastWaitMs: Math.ceil(waitMs) };
    }
  }

  /**
   * True if a stall of this length explains the unconfirmed calls without a backlog. A large request first delays the
   * calls behind it on their way to the leader, and stalls the log only afterwards.
   */
  #explainsUnconfirmed(stallMs: number): boolean {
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
