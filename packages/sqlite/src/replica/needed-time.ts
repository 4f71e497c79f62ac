/** How long the next group of a node has to go on alone, as far as that is known from its first attempts. */

/** What the entry of a group may take on its way through the log. */
export const COMMIT_MS = 500;
/** The longest that a transaction may stay open, and that nodes wait for one. */
export const LIMIT_MAX_MS = 3_600_000;
/** How fast a large group goes through the log at the least. */
const LARGE_BYTES_PER_MS = 512;
/** The most for which a node asks that lost again and again. */
const SLOW_MAX_MS = 60_000;

export class NeededTime {
  readonly #patienceMs: number;
  #runMs = 0;
  #neededMs = 0;

  /** `patienceMs`: how long others wait for any group; with 0 they don't, and nobody asks for more. */
  constructor(patienceMs: number) {
    this.#patienceMs = patienceMs;
  }

  /** For what the node has to ask before it runs the group; 0 for most. */
  get turnMs(): number {
    return this.#neededMs > 0 ? Math.ceil(COMMIT_MS + this.#neededMs) : 0;
  }

  noteRun(runMs: number): void {
    this.#runMs = runMs;
  }

  /** The group is too large for one entry. */
  noteLarge(byteCount: number): void {
    this.#neededMs = 2 * this.#runMs + byteCount / LARGE_BYTES_PER_MS;
  }

  /** Another group came first: perhaps because nobody waited as long as this one ran. */
  noteLost(): void {
    const isSlow = this.#patienceMs > 0 && this.#runMs > this.#patienceMs / 2;
    const slowMs = Math.max(2 * this.#neededMs, isSlow ? 2 * this.#runMs : 0);
    this.#neededMs = Math.max(this.#neededMs, Math.min(slowMs, SLOW_MAX_MS));
  }

  noteKept(): void {
    this.#neededMs = 0;
  }
}
