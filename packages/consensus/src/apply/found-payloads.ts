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
  #bytes = 0;
  /** So many were let go, and may still be applied before the first that is here. */
  #forgotten = 0;
  /** One of them was: the others are not looked for. */
  #isMissing = false;

  /** When there are too many it forgets them: they are only read again. */
  add(payload: Uint8Array, value: Value): void {
    if (this.#bytes > KEPT_BYTES_MAX) {
      this.#forget();
    }
    this.#found.push(new Found(payload, value));
    this.#bytes += payload.byteLength + OVERHEAD_BYTES;
  }

  /** Once for each: whoever gets it may change it. */
  take(payload: Uint8Array): Found<Value> | undefined {
    const first = this.#found[0];
    if (first !== undefined && isSame(first.payload, payload)) {
      return this.#takeAt(0);
    }
    // Those before it did not get into the log.
    const isSought = first !== undefined && !this.#isMissing;
    const at = isSought ? this.#found.findIndex((each) => isSame(each.payload, payload)) : -1;
    if (at !== -1) {
      return this.#takeAt(at);
    }
    if (this.#forgotten > 0) {
      this.#forgotten -= 1;
      this.#isMissing = this.#forgotten > 0;
    } else if (first !== undefined) {
      // Another leader appended it.
      this.#forget();
    }
    return undefined;
  }

  /** Lets go of those before it, too. */
  #takeAt(at: number): Found<Value> | undefined {
    let found: Found<Value> | undefined;
    for (let count = 0; count <= at; count += 1) {
      found = this.#found.shift();
      this.#bytes -= (found?.payload.byteLength ?? 0) + OVERHEAD_BYTES;
    }
    this.#forgotten = 0;
    this.#isMissing = false;
    return found;
  }

  #forget(): void {
    this.#forgotten += this.#found.length;
    this.#found = [];
    this.#bytes = 0;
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
