/** Caches the values that the leader decoded to check payloads, so that it need not decode them again in `apply`. */

class Decoded<Value> {
  readonly payload: Uint8Array;
  readonly value: Value;

  constructor(payload: Uint8Array, value: Value) {
    this.payload = payload;
    this.value = value;
  }
}

/** Bounds the cache, because a payload that is rejected after its check is removed only when a later one is applied. */
const CACHE_BYTES_MAX = 8 * 1024 * 1024;

/** The estimated memory of a value in addition to the size of its payload. */
const OVERHEAD_BYTES = 512;

export class DecodedPayloads<Value> {
  /** In the order in which the payloads were checked, which is also the order in which they are applied. */
  #entries: Decoded<Value>[] = [];
  #bytes = 0;
  /** The number of evicted payloads that may still be applied before the first cached one. */
  #evicted = 0;
  /** True while evicted payloads are being applied. Searching the cache for each of them would be wasted. */
  #isMissing = false;

  /** Empties the cache first if it is full. The evicted payloads are simply decoded again. */
  add(payload: Uint8Array, value: Value): void {
    if (this.#bytes > CACHE_BYTES_MAX) {
      this.#evictAll();
    }
    this.#entries.push(new Decoded(payload, value));
    this.#bytes += payload.byteLength + OVERHEAD_BYTES;
  }

  /** Removes and returns the value of a payload. Each value is returned only once, because the caller may modify it. */
  take(payload: Uint8Array): Decoded<Value> | undefined {
    const first = this.#entries[0];
    if (first !== undefined && isSame(first.payload, payload)) {
      return this.#takeAt(0);
    }
    // Payloads that precede a match were never appended.
    const isSought = first !== undefined && !this.#isMissing;
    const at = isSought ? this.#entries.findIndex((each) => isSame(each.payload, payload)) : -1;
    if (at !== -1) {
      return this.#takeAt(at);
    }
    if (this.#evicted > 0) {
      this.#evicted -= 1;
      this.#isMissing = this.#evicted > 0;
    } else if (first !== undefined) {
      // Another leader appended this entry, so the cached payloads will not be applied next.
      this.#evictAll();
    }
    return undefined;
  }

  /** Also drops all earlier payloads. */
  #takeAt(at: number): Decoded<Value> | undefined {
    let found: Decoded<Value> | undefined;
    for (let count = 0; count <= at; count += 1) {
      found = this.#entries.shift();
      this.#bytes -= (found?.payload.byteLength ?? 0) + OVERHEAD_BYTES;
    }
    this.#evicted = 0;
    this.#isMissing = false;
    return found;
  }

  #evictAll(): void {
    this.#evicted += this.#entries.length;
    this.#entries = [];
    this.#bytes = 0;
  }
}

/** Also true if one is a view of the other without its session header. Both then end at the same byte of one buffer. */
function isSame(a: Uint8Array, b: Uint8Array): boolean {
  if (a === b) {
    return true;
  }
  const isSameEnd = a.byteOffset + a.byteLength === b.byteOffset + b.byteLength;
  return isSameEnd && a.byteLength > 0 && b.byteLength > 0 && a.buffer === b.buffer;
}
