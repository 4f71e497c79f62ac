/** Shared memory for small write-once byte arrays, for which separate buffers would cost too much. */

/** Pieces of up to a quarter of a slab share one. */
const SLAB_BYTES = 4096;
const SHARED_BYTES_MAX = SLAB_BYTES / 4;

export class ByteSlabs {
  #slab = new ArrayBuffer(0);
  #used = 0;

  /** Returns zeroed bytes that belong to the caller. */
  take(size: number): Uint8Array {
    if (size > SHARED_BYTES_MAX) {
      return new Uint8Array(size);
    }
    if (this.#used + size > this.#slab.byteLength) {
      this.#slab = new ArrayBuffer(SLAB_BYTES);
      this.#used = 0;
    }
    const from = this.#used;
    this.#used += size;
    return new Uint8Array(this.#slab, from, size);
  }
}
