/**
 * Decides when the leader stores a snapshot ahead of the segments that it cannot upload. A store that is nearly full may
 * have room for the database, but not for the log that has accumulated. Nothing more expires without a new snapshot, so
 * the backup would never resume.
 */

/**
 * How long segments leave the room that a deletion has freed to the snapshot. A database that takes longer to upload is
 * large, so the deletion of one of its snapshots has freed room for the segments too.
 */
export const RESERVED_MS = 60_000;

export class Blockage {
  /**
   * `failed`: the last segment has failed. `answered`: the store has answered another call since. `confirmed`: a segment
   * has failed even then, so this is no outage, or the store has been pruned.
   */
  #stage: 'none' | 'failed' | 'answered' | 'confirmed' = 'none';
  #reservedUntilMs = Number.NEGATIVE_INFINITY;
  #uploads = new AbortController();
  #isStopped = false;

  /** True if the leader should find out whether the store answers at all. */
  get mayBeOutage(): boolean {
    return this.#stage === 'failed';
  }

  get needsSnapshot(): boolean {
    return this.#stage === 'confirmed';
  }

  /** True while no segment may be uploaded. */
  isReserved(nowMs: number): boolean {
    return nowMs < this.#reservedUntilMs;
  }

  /** Returns the signal for the next uploads of segments, which `reserve` and `stop` abort. */
  beginUploads(): AbortSignal {
    if (this.#uploads.signal.aborted && !this.#isStopped) {
      this.#uploads = new AbortController();
    }
    return this.#uploads.signal;
  }

  onSegmentFailed(): void {
    this.#stage = this.#stage === 'none' || this.#stage === 'failed' ? 'failed' : 'confirmed';
  }

  onAnswer(): void {
    if (this.#stage === 'failed') {
      this.#stage = 'answered';
    }
  }

  /** Call it before expired objects are deleted. If segments fail, it keeps them from taking the room, and returns true. */
  reserve(nowMs: number): boolean {
    if (this.#stage === 'none') {
      return false;
    }
    this.#stage = 'confirmed';
    this.#reservedUntilMs = nowMs + RESERVED_MS;
    this.#uploads.abort();
    return true;
  }

  /** Call it when a segment has been stored, or when the deletion has failed or the snapshot has ended. */
  reset(): void {
    this.#stage = 'none';
    this.#reservedUntilMs = Number.NEGATIVE_INFINITY;
  }

  stop(): void {
    this.#isStopped = true;
    this.#uploads.abort();
  }
}
