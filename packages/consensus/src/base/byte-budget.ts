/**
 * A memory budget that is shared by many users, such as caches. A user may take more only while it holds fewer bytes
 * than are still free, like the "dynamic threshold" of a network switch (Choudhury and Hahne, 1998). One user alone
 * gets half of the budget, and each of n busy users gets 1/(n + 1), so a part always remains for the others. An idle
 * user reserves nothing.
 */
export class ByteBudget {
  readonly #totalBytes: number;
  #usedBytes = 0;

  constructor(totalBytes: number) {
    this.#totalBytes = totalBytes;
  }

  get usedBytes(): number {
    return this.#usedBytes;
  }

  get isExhausted(): boolean {
    return this.#usedBytes >= this.#totalBytes;
  }

  /** Records that a user has taken `bytes`, or returned them if negative. */
  add(bytes: number): void {
    this.#usedBytes += bytes;
  }

  /** Returns how many bytes a user that now holds `ownBytes` may hold in total. */
  shareOf(ownBytes: number): number {
    const freeBytes = this.#totalBytes - this.#usedBytes;
    const availableBytes = Math.max(0, freeBytes + ownBytes);
    return Math.floor(availableBytes / 2);
  }
}
