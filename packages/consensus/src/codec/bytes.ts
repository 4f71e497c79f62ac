/** Little-endian binary encoding and decoding of the primitive values in messages and stored metadata. */

import { type ConsensusError, CorruptionError, ProtocolError } from '../base/errors.ts';
import { isCounter, isNodeId, type LogId, logId, type NodeId } from '../core/ids.ts';

const TWO_TO_32 = 0x1_0000_0000;

/**
 * Appends values to a growing buffer. A value that does not fit its field throws a `RangeError`; it is never truncated.
 */
export class ByteWriter {
  #bytes: Buffer;
  #length = 0;

  /** `capacity` is the initial size of the buffer in bytes. A good estimate avoids copying. */
  constructor(capacity = 256) {
    this.#bytes = Buffer.allocUnsafe(capacity);
  }

  get length(): number {
    return this.#length;
  }

  u8(value: number): void {
    requireUint(value, 0xff);
    const at = this.#take(1);
    this.#bytes[at] = value;
  }

  u16(value: number): void {
    requireUint(value, 0xffff);
    const at = this.#take(2);
    this.#bytes[at] = value;
    this.#bytes[at + 1] = value >>> 8;
  }

  u32(value: number): void {
    requireUint(value, 0xffff_ffff);
    const at = this.#take(4);
    putU32(this.#bytes, at, value);
  }

  /** Writes a non-negative safe integer as a u64. */
  counter(value: number): void {
    const at = this.#take(8);
    putCounter(this.#bytes, at, value);
  }

  nodeId(id: NodeId): void {
    if (!isNodeId(id)) {
      throw new RangeError(`${id} is not a node id: it must be a positive safe integer`);
    }
    this.counter(id);
  }

  logId({ term, index }: LogId): void {
    this.counter(term);
    this.counter(index);
  }

  /** Writes a finite, non-negative number as a 64-bit float. */
  duration(value: number): void {
    if (!Number.isFinite(value) || value < 0) {
      throw new RangeError(`${value} is not a duration`);
    }
    const at = this.#take(8);
    // Adding 0 turns -0 into 0, so that equal values have equal encodings.
    this.#bytes.writeDoubleLE(value + 0, at);
  }

  boolean(value: boolean): void {
    this.u8(value ? 1 : 0);
  }

  /** Writes the length as a u32, followed by a copy of the bytes. */
  bytes(value: Uint8Array): void {
    this.u32(value.byteLength);
    const at = this.#take(value.byteLength);
    this.#bytes.set(value, at);
  }

  /** Writes what `bytes` would write for the concatenation of `chunks`. */
  chunks(chunks: readonly Uint8Array[]): void {
    this.u32(chunks.reduce((sum, chunk) => sum + chunk.byteLength, 0));
    for (const chunk of chunks) {
      const at = this.#take(chunk.byteLength);
      this.#bytes.set(chunk, at);
    }
  }

  string(value: string): void {
    if (!value.isWellFormed()) {
      throw new RangeError(`${JSON.stringify(value)} contains a lone surrogate, which UTF-8 cannot represent`);
    }
    const length = Buffer.byteLength(value);
    this.u32(length);
    const at = this.#take(length);
    this.#bytes.write(value, at);
  }

  /** Writes a presence flag, followed by the value unless it is `null`. */
  optional<T>(value: T | null, write: (value: T) => void): void {
    this.boolean(value !== null);
    if (value !== null) {
      write(value);
    }
  }

  /** Returns the written bytes without copying them. The writer must not be used afterwards. */
  finish(): Uint8Array {
    return new Uint8Array(this.#bytes.buffer, this.#bytes.byteOffset, this.#length);
  }

  #take(count: number): number {
    const at = this.#length;
    const length = at + count;
    if (length > this.#bytes.length) {
      const grown = Buffer.allocUnsafe(Math.max(length, 2 * this.#bytes.length));
      this.#bytes.copy(grown, 0, 0, at);
      this.#bytes = grown;
    }
    this.#length = length;
    return at;
  }
}

/** Writes the lower 32 bits of an integer in little-endian order. */
export function putU32(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value;
  bytes[at + 1] = value >>> 8;
  bytes[at + 2] = value >>> 16;
  bytes[at + 3] = value >>> 24;
}

/** Writes a non-negative safe integer as a little-endian u64. */
export function putCounter(bytes: Uint8Array, at: number, value: number): void {
  if (!isCounter(value)) {
    throw new RangeError(`${value} is not a non-negative safe integer`);
  }
  putU32(bytes, at, value);
  putU32(bytes, at + 4, Math.floor(value / TWO_TO_32));
}

function requireUint(value: number, max: number): void {
  if (!Number.isInteger(value) || value < 0 || value > max) {
    throw new RangeError(`${value} is not an integer between 0 and ${max}`);
  }
}

const UTF_8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Reads a little-endian unsigned 32-bit integer. */
export function u32At(bytes: Uint8Array, at: number): number {
  const low = (bytes[at] ?? 0) | ((bytes[at + 1] ?? 0) << 8);
  return (low | ((bytes[at + 2] ?? 0) << 16) | ((bytes[at + 3] ?? 0) << 24)) >>> 0;
}

/**
 * Reads the output of `ByteWriter` from untrusted bytes. Every length and value is validated before use, and invalid
 * input only ever throws an error from `makeError`.
 */
export class ByteReader {
  readonly #bytes: Uint8Array;
  readonly #makeError: MakeError;
  readonly #counterMax: number;
  #offset = 0;

  /**
   * `counterMax` is the largest value that `counter` accepts. Pass `COUNTER_MAX` for messages. Stored data has a higher
   * limit, so that a store with an excessive value can still be read and repaired.
   */
  constructor(bytes: Uint8Array, makeError: MakeError, counterMax: number = Number.MAX_SAFE_INTEGER) {
    this.#counterMax = counterMax;
    this.#bytes = bytes;
    this.#makeError = makeError;
  }

  /** The number of unread bytes. */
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
    const isNegative = value < 0 || Object.is(value, -0);
    if (!Number.isFinite(value) || isNegative) {
      throw this.problem(`${value} is not a duration`);
    }
    return value;
  }

  boolean(): boolean {
    const value = this.u8();
    if (value > 1) {
      throw this.problem(`invalid boolean ${value}`);
    }
    return value === 1;
  }

  /** Reads length-prefixed bytes. Returns a view, not a copy. */
  bytes(): Uint8Array {
    const length = this.u32();
    return this.raw(length);
  }

  /** Returns a view of the next `length` bytes. */
  raw(length: number): Uint8Array {
    const at = this.#skip(length);
    return new Uint8Array(this.#bytes.buffer, this.#bytes.byteOffset + at, length);
  }

  string(): string {
    const bytes = this.bytes();
    try {
      return UTF_8.decode(bytes);
    } catch (error) {
      throw this.problem('invalid UTF-8', error);
    }
  }

  optional<T>(read: () => T): T | null {
    return this.boolean() ? read() : null;
  }

  /** Reads an element count, and rejects it if that many elements cannot fit in the remaining bytes. */
  count(elementBytesMin: number): number {
    const count = this.u32();
    if (count * elementBytesMin > this.remaining) {
      throw this.problem(`element count ${count} does not fit in the remaining ${this.remaining} bytes`);
    }
    return count;
  }

  /** Throws if any bytes are unread. */
  end(): void {
    if (this.remaining > 0) {
      throw this.problem(`${this.remaining} unexpected trailing bytes`);
    }
  }

  /** Creates the error for invalid input. */
  problem(what: string, cause?: unknown): Error {
    return this.#makeError(what, cause);
  }

  #integer(max: number): number {
    const at = this.#skip(8);
    const value = u32At(this.#bytes, at + 4) * TWO_TO_32 + u32At(this.#bytes, at);
    if (value > max) {
      throw this.problem(`the integer at offset ${at} exceeds ${max}`);
    }
    return value;
  }

  #skip(count: number): number {
    const at = this.#offset;
    if (count > this.remaining) {
      throw this.problem(`truncated: ${count} bytes needed at offset ${at}, but only ${this.remaining} remain`);
    }
    this.#offset = at + count;
    return at;
  }
}

/**
 * Creates the error for invalid bytes. Decoders take it as a parameter, because the same decoder reads both network
 * data and stored data, which need different errors.
 */
export type MakeError = (problem: string, cause?: unknown) => ConsensusError;

/** Reports invalid bytes from a peer as a `ProtocolError`. */
export function protocolErrorIn(what: string): MakeError {
  return (problem, cause) => new ProtocolError(`invalid ${what}: ${problem}`, cause);
}

/** Reports invalid bytes from a disk as a `CorruptionError`. */
export function corruptionErrorIn(what: string): MakeError {
  return (problem, cause) => new CorruptionError(`corrupt ${what}: ${problem}`, cause);
}
