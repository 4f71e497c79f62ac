/**
 * Memory for the pages of one group after the other. V8 collects its whole heap whenever some dozens of megabytes of
 * buffers were made, however briefly they lived, and a busy node goes through that many several times a second.
 */

/** No more is kept. What is taken beyond it is made anew each time. */
const KEPT_BYTES_MAX = 8 * 1024 * 1024;

export class ReusedBytes {
  #kept = new ArrayBuffer(0);
  #takenBytes = 0;

  /** The bytes may have any content. They are the caller's until `reuse`. */
  take(byteCount: number): Uint8Array {
    const start = this.#takenBytes;
    this.#takenBytes += byteCount;
    const fits = this.#takenBytes <= this.#kept.byteLength;
    return fits ? new Uint8Array(this.#kept, start, byteCount) : new Uint8Array(byteCount);
  }

  /** Nobody needs any more what was taken. */
  reuse(): void {
    if (this.#kept.byteLength < Math.min(this.#takenBytes, KEPT_BYTES_MAX)) {
      this.#kept = new ArrayBuffer(Math.min(2 * this.#takenBytes, KEPT_BYTES_MAX));
    }
    this.#takenBytes = 0;
  }
}
