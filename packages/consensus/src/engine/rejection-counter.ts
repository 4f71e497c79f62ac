/** Tells an overload from a burst: refusals go on, and the queue does not stay short between them (CoDel, RFC 8289). */

/** A queue that has stayed at less than this part of its length for so long is over. */
const SHORT_SHARE = 0.25;
const RELIEF_MS = 200;

/** So is one that has led to no refusal for so many times the length of a burst. */
const QUIET_BURSTS = 4;

export class Refusals {
  readonly #burstMs: number;
  #firstMs = Number.NEGATIVE_INFINITY;
  #lastMs = Number.NEGATIVE_INFINITY;
  /** How many waited at the last refusal, and since when few do. */
  #waiting = 0;
  #shortSinceMs = Number.POSITIVE_INFINITY;

  constructor(burstMs: number) {
    this.#burstMs = burstMs;
  }

  onRefusal(nowMs: number, waiting: number): void {
    this.#firstMs = this.#areOver(nowMs) ? nowMs : this.#firstMs;
    this.#lastMs = nowMs;
    this.#waiting = waiting;
    this.#shortSinceMs = waiting === 0 ? nowMs : Number.POSITIVE_INFINITY;
  }

  /** One came, or was answered. */
  onChange(nowMs: number, waiting: number): void {
    if (waiting <= SHORT_SHARE * this.#waiting) {
      this.#shortSinceMs = Math.min(this.#shortSinceMs, nowMs);
    } else if (!this.#areOver(nowMs)) {
      this.#shortSinceMs = Number.POSITIVE_INFINITY;
    }
  }

  areLasting(nowMs: number): boolean {
    return !this.#areOver(nowMs) && this.#lastMs - this.#firstMs > this.#burstMs;
  }

  #areOver(nowMs: number): boolean {
    return nowMs - this.#lastMs > QUIET_BURSTS * this.#burstMs || nowMs - this.#shortSinceMs > RELIEF_MS;
  }
}
