/**
 * Memory for the pages of one group after the other. V8 collects its whole heap whenever some dozens of megabytes of
 * buffers were made, however briefly they lived, and a busy node goes through that many several times a second.
 */

/** No more is kept. What is taken beyond it is made anew each time. */
const RETAINED_BYTES_MAX = 8 * 1024 * 1024;

export class BufferArena {
  #buffer = new ArrayBuffer(0);
  #allocatedBytes = 0;

  /** The bytes may have any content. They are the caller's until `reuse`. */
  allocate(byteCount: number): Uint8Array {
    const start = this.#allocatedBytes;
    this.#allocatedBytes += byteCount;
    const fits = this.#allocatedBytes <= this.#buffer.byteLength;
    return fits ? new Uint8Array(this.#buffer, start, byteCount) : new Uint8Array(byteCount);
  }

  /** Nobody needs any more what was taken. */
  reset(): void {
    if (this.#buffer.byteLength < Math.min(this.#allocatedBytes, RETAINED_BYTES_MAX)) {
      this.#buffer = new ArrayBuffer(Math.min(2 * this.#allocatedBytes, RETAINED_BYTES_MAX));
    }
    this.#allocatedBytes = 0;
  }
}
