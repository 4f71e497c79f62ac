/** Reads what `ByteWriter` wrote, and trusts nothing: every length and every value is checked before it is used. */
import { isNodeId, type LogId, logId, type NodeId } from '../core/ids.ts';
import type { MakeError } from './make-error.ts';

const TWO_TO_32 = 0x1_0000_0000;

const UTF_8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Reads what `putU32` wrote. */
export function u32At(bytes: Uint8Array, at: number): number {
  const low = (bytes[at] ?? 0) | ((bytes[at + 1] ?? 0) << 8);
  return (low | ((bytes[at + 2] ?? 0) << 16) | ((bytes[at + 3] ?? 0) << 24)) >>> 0;
}

/** Throws what `makeError` makes, and nothing else, whatever the bytes are. */
export class ByteReader {
  readonly #bytes: Uint8Array;
  readonly #makeError: MakeError;
  readonly #counterMax: number;
  #offset = 0;

  /** `counterMax` is `COUNTER_MAX` for peers. Disks get a higher limit, so that their data can be repaired. */
  constructor(bytes: Uint8Array, makeError: MakeError, counterMax: number = Number.MAX_SAFE_INTEGER) {
    this.#counterMax = counterMax;
    this.#bytes = bytes;
    this.#makeError = makeError;
  }

  /** Bytes that were not read yet. */
  get remaining(): number {
    return this.#bytes.byteLength - this.#offset;
  }

  u8(): number {
    return this.#bytes[this.#skip(1)] ?? 0;
  }

  u16(): number {
    return u32At(this.#bytes, this.#skip(2)) & 0xffff;
  }

  u32(): number {
    return u32At(this.#bytes, this.#skip(4));
  }

  counter(): number {
    return this.#integer(this.#counterMax);
  }

  nodeId(): NodeId {
    const id = this.#integer(Number.MAX_SAFE_INTEGER);
    if (!isNodeId(id)) {
      throw this.problem(`${id} is not a node id`);
    }
    return id;
  }

  logId(): LogId {
    const term = this.counter();
    return logId(term, this.counter());
  }

  duration(): number {
    const { buffer, byteOffset } = this.#bytes;
    const value = new DataView(buffer, byteOffset).getFloat64(this.#skip(8), true);
    if (!(Number.isFinite(value) && value >= 0) || Object.is(value, -0)) {
      throw this.problem(`${value} is not a duration`);
    }
    return value;
  }

  boolean(): boolean {
    const value = this.u8();
    if (value > 1) {
      throw this.problem(`${value} is neither true nor false`);
    }
    return value === 1;
  }

  /** A view, not a copy. */
  bytes(): Uint8Array {
    const length = this.u32();
    return this.raw(length);
  }

  /** A view of the next `length` bytes. */
  raw(length: number): Uint8Array {
    const at = this.#skip(length);
    return new Uint8Array(this.#bytes.buffer, this.#bytes.byteOffset + at, length);
  }

  string(): string {
    const bytes = this.bytes();
    try {
      return UTF_8.decode(bytes);
    } catch (error) {
      throw this.problem('text that is not UTF-8', error);
    }
  }

  optional<T>(read: () => T): T | null {
    return this.boolean() ? read() : null;
  }

  /** Reads a count of elements, and refuses it at once if they can't fit in the remaining bytes. */
  count(elementBytesMin: number): number {
    const count = this.u32();
    if (count * elementBytesMin > this.remaining) {
      throw this.problem(`${count} elements announced, but only ${this.remaining} bytes follow`);
    }
    return count;
  }

  /** Everything must have been read. */
  end(): void {
    if (this.remaining > 0) {
      throw this.problem(`${this.remaining} bytes too many`);
    }
  }

  /** The error for a value that was read well but can't be right. */
  problem(what: string, cause?: unknown): Error {
    return this.#makeError(what, cause);
  }

  #integer(max: number): number {
    const at = this.#skip(8);
    const value = u32At(this.#bytes, at + 4) * TWO_TO_32 + u32At(this.#bytes, at);
    if (value > max) {
      throw this.problem(`the integer at ${at} is beyond ${max}`);
    }
    return value;
  }

  #skip(count: number): number {
    const at = this.#offset;
    if (count > this.remaining) {
      throw this.problem(`${count} bytes needed at ${at}, but only ${this.remaining} are left`);
    }
    this.#offset = at + count;
    return at;
  }
}
