/**
 * Whose turn it is to write. All nodes read it from the log, and so agree without asking one another:
 *
 * ```text
 *   a group counts                 its node comes last if it wants to write again, and is out if not
 *   a group lost to another one    its node comes last, unless it waits already
 *   an entry without a group       says the same: its node comes last, or is out
 * ```
 *
 * This is only for speed. A node that writes when it is not its turn, because it was restarted for instance, is no danger:
 * of two groups made at the same time, the log takes one.
 */
import { nowMs } from '../system/pause.ts';
import { randomId } from '../system/random-id.ts';
import type { Envelope } from './envelope.ts';

/** What became of the group of an entry. */
export type BatchOutcome = 'accepted' | 'lost' | 'none';

export class WriteToken {
  /** Names this process. */
  readonly ownId: string = randomId(8);
  readonly #tokenTimeoutMs: number;
  #waiting: readonly string[] = [];
  /** Since when the first one has had its turn. */
  #sinceMs = 0;
  /** When a group counted last, whoever wrote it. */
  #writtenMs = 0;
  /** How long it has, if that is more than others have; 0 if not. */
  #extendedMs = 0;

  /** `patienceMs`: how long the others wait for the one whose turn it is. */
  constructor(tokenTimeoutMs: number) {
    this.#tokenTimeoutMs = tokenTimeoutMs;
  }

  /** To be called with each entry. `askedMs`: how long its node wants to go on alone, 0 for most. */
  observe({ sender, wantsToken }: Omit<Envelope, 'batch'>, outcome: BatchOutcome, requestedMs: number = 0): void {
    // Another node wrote it, into a column that holds anything.
    const extendedMs = Number.isFinite(requestedMs) ? Math.min(requestedMs, LIMIT_MAX_MS + COMMIT_MS) : 0;
    const others = this.#waiting.filter((name) => name !== sender);
    const [first] = this.#waiting;
    if (outcome === 'accepted' && extendedMs > 0) {
      this.#waiting = [sender, ...others];
    } else if (outcome === 'accepted') {
      this.#waiting = wantsToken ? [...others, sender] : others;
    } else if (outcome === 'none' && !wantsToken) {
      this.#waiting = others;
    } else if (!this.#waiting.includes(sender)) {
      this.#waiting = [...this.#waiting, sender];
    }
    if (outcome === 'accepted') {
      this.#writtenMs = nowMs();
    }
    // While others write, the time of one that has died goes on.
    if ((outcome === 'accepted' && sender === first) || this.#waiting[0] !== first) {
      this.#sinceMs = nowMs();
      this.#extendedMs = extendedMs;
    }
  }

  /** May this node write now? Otherwise look again after so many milliseconds, or when an entry was applied. */
  waitMs(): number {
    while (this.#waiting.length > 0 && !this.isHeld) {
      const limitMs = Math.max(this.#extendedMs, this.#tokenTimeoutMs);
      const waitMs = this.#sinceMs + limitMs - nowMs();
      if (waitMs > 0) {
        return waitMs;
      }
      // It has died, or has nothing to write and could not say so.
      this.#waiting = this.#waiting.slice(1);
      this.#sinceMs = Math.max(this.#sinceMs + limitMs, this.#writtenMs);
      this.#extendedMs = 0;
    }
    return 0;
  }

  /** Is it this node's turn? Others wait for it then. */
  get isHeld(): boolean {
    return this.#waiting[0] === this.ownId;
  }

  /** Did this node ask to go on alone? */
  get isExtended(): boolean {
    return this.isHeld && this.#extendedMs > 0;
  }

  /** Do all know that this node wants to write? */
  get isQueued(): boolean {
    return this.#waiting.includes(this.ownId);
  }

  /** How many nodes write before this one. */
  get queuePosition(): number {
    return this.isQueued ? this.#waiting.indexOf(this.ownId) : this.#waiting.length;
  }

  /** After another state was installed, of which the order is not known. */
  reset(): void {
    this.#waiting = [];
  }
}

/** How long the next group of a node has to go on alone, as far as that is known from its first attempts. */

/** What the entry of a group may take on its way through the log. */
export const COMMIT_MS = 500;
/** The longest that a transaction may stay open, and that nodes wait for one. */
export const LIMIT_MAX_MS = 3_600_000;
/** How fast a large group goes through the log at the least. */
const LARGE_BYTES_PER_MS = 512;
/** The most for which a node asks that lost again and again. */
const SLOW_MAX_MS = 60_000;

export class HoldEstimator {
  readonly #tokenTimeoutMs: number;
  #runMs = 0;
  #requiredMs = 0;

  /** `patienceMs`: how long others wait for any group; with 0 they don't, and nobody asks for more. */
  constructor(tokenTimeoutMs: number) {
    this.#tokenTimeoutMs = tokenTimeoutMs;
  }

  /** For what the node has to ask before it runs the group; 0 for most. */
  get holdMs(): number {
    return this.#requiredMs > 0 ? Math.ceil(COMMIT_MS + this.#requiredMs) : 0;
  }

  recordRun(runMs: number): void {
    this.#runMs = runMs;
  }

  /** The group is too large for one entry. */
  recordLarge(byteCount: number): void {
    this.#requiredMs = 2 * this.#runMs + byteCount / LARGE_BYTES_PER_MS;
  }

  /** Another group came first: perhaps because nobody waited as long as this one ran. */
  onLost(): void {
    const isSlow = this.#tokenTimeoutMs > 0 && this.#runMs > this.#tokenTimeoutMs / 2;
    const slowMs = Math.max(2 * this.#requiredMs, isSlow ? 2 * this.#runMs : 0);
    this.#requiredMs = Math.max(this.#requiredMs, Math.min(slowMs, SLOW_MAX_MS));
  }

  onConfirmed(): void {
    this.#requiredMs = 0;
  }
}
