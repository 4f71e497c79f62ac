/**
 * Records when this process has *served*: it led, had contact with a quorum, and accepted writes. A timer whose
 * command has `graceMs` waits for that much serving time. Nothing is replicated. Time that this process has not seen
 * does not count, which can only make a timer later.
 */

import type { Replica } from './replica.ts';

/** A period in log time. */
interface Period {
  readonly fromMs: number;
  toMs: number;
}

export class ServingTime {
  readonly #replica: Replica;
  readonly #retainedMs: number;
  /** The latest period comes first. */
  #periods: Period[] = [];
  #current: Period | null = null;
  #skippedMs = 0;

  /** @param retainedMs - The longest `graceMs` of any command. */
  constructor(replica: Replica, retainedMs: number) {
    this.#replica = replica;
    this.#retainedMs = retainedMs;
  }

  /** True if this process was serving at the last observation. */
  get isAdvancing(): boolean {
    return this.#current !== null;
  }

  /** Call it whenever the leader's phase may have changed, and at least once per heartbeat interval. */
  observe(): void {
    const { handle, executor } = this.#replica;
    if (this.#retainedMs === 0) {
      return;
    }
    // The test kit skips idle time by moving the clocks, which must not count as a jump.
    const skippedMs = executor.skippedMs?.() ?? 0;
    if (this.#current !== null) {
      this.#current.toMs += skippedMs - this.#skippedMs;
    }
    this.#skippedMs = skippedMs;
    // A host of groups rejects writes if its own disk is full. Any other leader needs only a quorum with space.
    const isHostFull = executor.group !== null && !handle.hasDiskSpace;
    const isServing = handle.leaderPhase === 'leading' && !handle.isRejectingWrites && !isHostFull;
    if (!isServing) {
      this.#current = null;
      return;
    }
    // A leader notices the loss of its quorum late, so a period ends at the last contact.
    const nowMs = handle.logTimeMs();
    const contactMs = nowMs - handle.quorumSilenceMs;
    // A long gap means that the process was paused, or that the clocks have jumped.
    if (this.#current !== null && contactMs - this.#current.toMs < handle.env.config.electionTimeoutMinMs) {
      this.#current.toMs = Math.max(this.#current.toMs, contactMs);
      return;
    }
    let newerMs = 0;
    const needed = this.#periods.filter(({ fromMs, toMs }) => {
      const isNeeded = newerMs < this.#retainedMs && toMs > fromMs;
      newerMs += toMs - fromMs;
      return isNeeded;
    });
    this.#current = { fromMs: nowMs, toMs: nowMs };
    this.#periods = [this.#current, ...needed];
  }

  /** Returns how much longer this process must serve before a timer that was due at `atMs` may fire. */
  missingMs(atMs: number, graceMs: number): number {
    const startMs = atMs - graceMs;
    const servedMs = this.#periods.reduce((sum, { fromMs, toMs }) => {
      return sum + Math.max(0, toMs - Math.max(fromMs, startMs));
    }, 0);
    return Math.max(0, graceMs - servedMs);
  }
}
