/** What was found in payloads when they were checked, for the moment when they are applied. */

class Found<Value> {
  readonly payload: Uint8Array;
  readonly value: Value;

  constructor(payload: Uint8Array, value: Value) {
    this.payload = payload;
    this.value = value;
  }
}

/** Of payloads. What was refused after all is not applied, and stays until others are, which may be never. */
const KEPT_BYTES_MAX = 8 * 1024 * 1024;

/** What a value takes besides the bytes that it was read from. */
const OVERHEAD_BYTES = 512;

export class FoundPayloads<Value> {
  /** In the order in which they were checked, which is that in which they are applied. */
  #found: Found<Value>[] = [];
  /** Of all that were added since there were none. */
  #bytes = 0;

  /** When there are too many it forgets them: they are only read again. */
  add(payload: Uint8Array, value: Value): void {
    if (this.#found.length === 0 || this.#bytes > KEPT_BYTES_MAX) {
      this.#found = [];
      this.#bytes = 0;
    }
    this.#found.push(new Found(payload, value));
    this.#bytes += payload.byteLength + OVERHEAD_BYTES;
  }

  /** Once for each: whoever gets it may change it. */
  take(payload: Uint8Array): Found<Value> | undefined {
    const first = this.#found[0];
    if (first === undefined || isSame(first.payload, payload)) {
      return this.#found.shift();
    }
    // Those before it did not get into the log; when it isn't there, another leader appended it.
    const at = this.#found.findIndex((each) => isSame(each.payload, payload));
    this.#found.splice(0, at === -1 ? this.#found.length : at);
    return this.#found.shift();
  }
}

/** Or is one of them a part of the other, without the head of a session? Both end at the same byte of the same memory then. */
function isSame(a: Uint8Array, b: Uint8Array): boolean {
  if (a === b) {
    return true;
  }
  const isSameEnd = a.byteOffset + a.byteLength === b.byteOffset + b.byteLength;
  return isSameEnd && a.byteLength > 0 && b.byteLength > 0 && a.buffer === b.buffer;
}
