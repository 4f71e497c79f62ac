/** How many entries a call of `apply` gets: the event loop can't have its turn before they are all applied. */

/**
 * What a call may take, ms, if the next entries cost what the last ones did. Far less than a slice, because they may
 * suddenly cost a thousand times as much.
 */
const CALL_MS = 0.25;
const ENTRIES_MAX = 256;

export class ApplySize {
  #entries = 1;

  get entries(): number {
    return this.#entries;
  }

  /** A call with so many entries held the event loop for so long. */
  learn(entries: number, ms: number): void {
    const affordable = ms > 0 ? Math.floor((entries * CALL_MS) / ms) : ENTRIES_MAX;
    this.#entries = Math.max(1, Math.min(affordable, 2 * this.#entries, ENTRIES_MAX));
  }
}
