/** Snapshots that are built because a peer needs one. It asks with every heartbeat, and an attempt may read all of the state. */
import type { Clock } from '../ports/clock.ts';

export interface RebuildsParts {
  readonly clock: Pick<Clock, 'nowMs'>;
  readonly pauseMinMs: number;
  readonly rebuild: () => Promise<unknown>;
  /** For each failure that follows another. */
  readonly onFailing: (error: unknown) => void;
}

/** After a failure the pause is so many times as long as the attempt took. */
const PAUSE_FACTOR = 4;

export class Rebuilds {
  readonly #parts: RebuildsParts;
  #failure: { readonly error: unknown; readonly untilMs: number } | null = null;
  #askedMs = 0;

  constructor(parts: RebuildsParts) {
    this.#parts = parts;
  }

  /** Did the last attempt fail, and does a peer still ask? */
  get isFailing(): boolean {
    return this.#failure !== null && this.#parts.clock.nowMs() < this.#askedMs + this.#parts.pauseMinMs;
  }

  /** During a pause it fails as the last attempt did. */
  async ask(): Promise<void> {
    const { clock, pauseMinMs, rebuild, onFailing } = this.#parts;
    const [startMs, before] = [clock.nowMs(), this.#failure];
    this.#askedMs = startMs;
    if (before !== null && startMs < before.untilMs) {
      throw before.error;
    }
    // The peer asks for as long as it takes.
    this.#askedMs = Number.POSITIVE_INFINITY;
    try {
      await rebuild();
      this.#failure = null;
    } catch (error) {
      this.#askedMs = clock.nowMs();
      this.#failure = {
        error,
        untilMs: this.#askedMs + Math.max(pauseMinMs, PAUSE_FACTOR * (this.#askedMs - startMs)),
      };
      if (before !== null) {
        onFailing(error);
      }
      throw error;
    }
  }
}
