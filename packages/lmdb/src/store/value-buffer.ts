/**
 * Holds values outside the JavaScript heap. As typed arrays, small values would take several times their size, and the
 * garbage collector would move each of them twice.
 */

const CHUNK_BYTES = 64 * 1024;

/** A larger value has a chunk of its own, which is freed when the value is released. */
const SHARED_BYTES_MAX = CHUNK_BYTES / 16;

const FREED = new ArrayBuffer(0);

/** The number of a value's chunk times `CHUNK_BYTES`, plus its offset in that chunk. */
export type Place = number;

export class ValueBuffer {
  /** It includes small values that were released. */
  sizeBytes = 0;
  readonly #chunks: ArrayBuffer[] = [];
  /** The first free place in the newest shared chunk, and the end of that chunk. */
  #free: Place = 0;
  #freeEnd: Place = 0;

  /** Returns the memory of a value, which the caller may also write. */
  at(place: Place, sizeBytes: number): Uint8Array {
    return new Uint8Array(this.#chunks[Math.floor(place / CHUNK_BYTES)] ?? FREED, place % CHUNK_BYTES, sizeBytes);
  }

  allocate(sizeBytes: number): Place {
    this.sizeBytes += sizeBytes;
    if (sizeBytes > SHARED_BYTES_MAX) {
      return this.#addChunk(sizeBytes);
    }
    if (this.#free + sizeBytes >= this.#freeEnd) {
      this.#free = this.#addChunk(CHUNK_BYTES);
      this.#freeEnd = this.#free + CHUNK_BYTES;
    }
    this.#free += sizeBytes;
    return this.#free - sizeBytes;
  }

  release(place: Place, sizeBytes: number): void {
    if (sizeBytes > SHARED_BYTES_MAX) {
      this.#chunks[place / CHUNK_BYTES] = FREED;
      this.sizeBytes -= sizeBytes;
    }
  }

  #addChunk(sizeBytes: number): Place {
    this.#chunks.push(new ArrayBuffer(sizeBytes));
    return (this.#chunks.length - 1) * CHUNK_BYTES;
  }
}
