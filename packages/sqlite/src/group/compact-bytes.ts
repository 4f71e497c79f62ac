/** Small numbers in few bytes: groups of 7 bits, the lowest first, each but the last with the top bit set (LEB128). */

export class CompactWriter {
  #bytes: Uint8Array;
  #length = 0;

  /** `room`: is written into as long as it is enough. */
  constructor(room: Uint8Array) {
    this.#bytes = room;
  }

  /** A whole number from 0 to 2^32 - 1. */
  number(value: number): void {
    this.#reserve(5);
    let rest = value;
    for (; rest >= 0x80; rest = Math.floor(rest / 0x80)) {
      this.#put((rest % 0x80) + 0x80);
    }
    this.#put(rest);
  }

  u32(value: number): void {
    this.#reserve(4);
    for (let shift = 0; shift < 32; shift += 8) {
      this.#put(value >>> shift);
    }
  }

  bytes(bytes: Uint8Array): void {
    this.#reserve(bytes.byteLength);
    this.#bytes.set(bytes, this.#length);
    this.#length += bytes.byteLength;
  }

  /** What was written, as a view. */
  finish(): Uint8Array {
    return this.#bytes.subarray(0, this.#length);
  }

  #put(byte: number): void {
    this.#bytes[this.#length] = byte;
    this.#length += 1;
  }

  #reserve(byteCount: number): void {
    if (this.#length + byteCount <= this.#bytes.byteLength) {
      return;
    }
    const larger = new Uint8Array(Math.max(2 * this.#bytes.byteLength, this.#length + byteCount));
    larger.set(this.#bytes);
    this.#bytes = larger;
  }
}

/** Reads what `CompactWriter` wrote. Throws a RangeError where that can't have been. */
export class CompactReader {
  readonly #bytes: Uint8Array;
  #offset = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  /** Throws when it is more than `max`. */
  number(max: number): number {
    const at = this.#offset;
    let [value, factor, byte] = [0, 1, 0x80];
    for (; byte >= 0x80; factor *= 0x80) {
      byte = this.#byte();
      value += (byte % 0x80) * factor;
      if (value > max || factor > 2 ** 28) {
        throw new RangeError(`the number at byte ${at} is more than ${max}`);
      }
    }
    return value;
  }

  u32(): number {
    return (this.#byte() | (this.#byte() << 8) | (this.#byte() << 16) | (this.#byte() << 24)) >>> 0;
  }

  /** A view of the next bytes. */
  bytes(byteCount: number): Uint8Array {
    return this.#bytes.subarray(this.#pass(byteCount), this.#offset);
  }

  /** Throws unless all was read. */
  finish(): void {
    const rest = this.#bytes.byteLength - this.#offset;
    if (rest > 0) {
      throw new RangeError(`${rest} bytes are left over`);
    }
  }

  #byte(): number {
    return this.#bytes[this.#pass(1)] ?? 0;
  }

  /** Goes on behind the next bytes, and returns where they begin. */
  #pass(byteCount: number): number {
    const start = this.#offset;
    if (start + byteCount > this.#bytes.byteLength) {
      throw new RangeError(`ends at byte ${this.#bytes.byteLength}, before ${start + byteCount}`);
    }
    this.#offset += byteCount;
    return start;
  }
}
