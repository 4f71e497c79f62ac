/**
 * Limits the memory and CPU time that a client's request can cost. With holes in arrays and shared references, a few
 * bytes can decode to a huge value. With keys whose hashes collide, building a `Map` or `Set` takes quadratic time.
 *
 * The check follows the structure of `value-format.ts` without decoding anything, so it skips strings and binary data
 * at no cost. Requests that are already in the log are never checked, because an earlier release may have accepted
 * them, and they must still have the same effect.
 */
import { SerializationError } from '../base/errors.ts';
import { MAX_FRAME_BYTES } from '../base/ports/network.ts';
import { type ContainerType, EXT, REQUEST_RULES } from './value-format.ts';

/** The number of array holes that any request may have. One more hole is allowed for each byte of the request. */
export const FREE_HOLES = 1024;
/**
 * Shared references may expand a request by at most this multiple of its encoded size. That is enough for a batch of
 * 128 writes to share one value.
 */
export const REPETITIONS_MAX = 256;

/**
 * The number of key comparisons that any request may cause, which is enough for a set of 10,000 numbers. The count assumes
 * the worst case, in which each key is compared with all earlier keys of its collection. Objects and most strings are not
 * counted, because their hashes are assumed to be evenly distributed.
 */
const FREE_COMPARISONS = 50_000_000;
/** The further comparisons allowed per byte of a request, so that it can have any number of small collections. */
const COMPARISONS_PER_BYTE = 32;
/** The relative cost of comparing two keys, for each `COMPARED_BYTES` of their encoding. */
const KEY_WEIGHTS = { uncounted: 0, number: 1, string: 4, bigint: 25 } as const;
const COMPARED_BYTES = 32;
/** A key or field name whose encoding is longer than this always counts toward the limit of comparisons. */
const NAME_BYTES_MAX = 8192;
/** The number of digits of the largest safe integer. */
const INTEGER_DIGITS_MAX = 16;

/**
 * Checks a request of the default codec, before it is decoded.
 * @throws SerializationError if it is cyclic, would expand to far more than its encoded size, has too many keys, or is
 *   malformed
 */
export function checkExpansion(request: Uint8Array): void {
  new ExpansionCounter(request).skipValue(0);
}

function refusal(reason: string): SerializationError {
  return new SerializationError(`the request was not applied: ${reason}`);
}

function extWeight(type: number | undefined): number {
  switch (type) {
    case EXT.undefined:
      return KEY_WEIGHTS.number;
    case EXT.utf16:
      return KEY_WEIGHTS.string;
    case EXT.bigint:
      return KEY_WEIGHTS.bigint;
    default:
      return KEY_WEIGHTS.uncounted;
  }
}

class ExpansionCounter {
  readonly #bytes: Uint8Array;
  /** The read offset. It starts after the format version, which the decoder checks. */
  #at = 1;
  #holeCount = 0;
  #repeatedBytes = 0;
  #comparisonCount = 0;
  /**
   * The number of long field names in the whole request. It is not per object, because V8 keeps the field names of all
   * objects in one hash table.
   */
  #longNameCount = 0;
  /**
   * The expanded size of each object, by its number; 0 until the object has ended. A reference counts as the size of
   * its target, and a hole as one byte.
   */
  readonly #sizes: number[] = [];

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  /** @param depth The number of containers that enclose the value. */
  skipValue(depth: number): void {
    const tag = this.#unsigned(1);
    const isSmallInteger = tag < 0x80 || tag >= 0xe0;
    const isNullOrBoolean = tag === 0xc0 || tag === 0xc2 || tag === 0xc3;
    if (isSmallInteger || isNullOrBoolean) {
      return;
    }
    if (tag < 0xa0) {
      this.#skipContainer(tag < 0x90 ? 'object' : 'array', tag & 0x0f, 0, depth);
      return;
    }
    if (tag < 0xc0) {
      this.#skip(tag & 0x1f);
      return;
    }
    switch (tag) {
      case 0xc6:
        this.#skipBinary(this.#unsigned(4));
        break;
      case 0xc9:
        this.#skipExt(this.#unsigned(4), depth);
        break;
      case 0xcb:
      case 0xd2:
        this.#skip(tag === 0xcb ? 8 : 4);
        break;
      case 0xd4:
        this.#skipExt(1, depth);
        break;
      case 0xd6:
        this.#skipExt(4, depth);
        break;
      case 0xd7:
        this.#skipExt(8, depth);
        break;
      case 0xd9:
      case 0xdb:
        this.#skip(this.#unsigned(tag === 0xd9 ? 1 : 4));
        break;
      case 0xdd:
      case 0xdf:
        this.#skipContainer(tag === 0xdf ? 'object' : 'array', this.#unsigned(4), 0, depth);
        break;
      default:
        throw this.#malformed();
    }
  }

  #skipExt(length: number, depth: number): void {
    const type = this.#unsigned(1);
    const end = this.#at + length;
    switch (type) {
      case EXT.undefined:
      case EXT.bigint:
      case EXT.utf16:
        this.#skip(length);
        break;
      case EXT.date:
      case EXT.memory:
        this.#skipBinary(length);
        break;
      case EXT.map:
      case EXT.set:
        this.#skipContainer(type === EXT.map ? 'map' : 'set', 0, end, depth);
        break;
      case EXT.dictionary:
      case EXT.sparse:
        this.#skipContainer(type === EXT.sparse ? 'array' : 'dictionary', 0, end, depth);
        break;
      case EXT.reference:
        this.#countReference(this.#unsigned(4));
        break;
      case EXT.holes:
        this.#countHoles(this.#unsigned(4));
        break;
      default:
        throw this.#malformed();
    }
    if (this.#at !== end) {
      throw this.#malformed();
    }
  }

  /** Skips a container, given either the `count` of its members or the offset of its `end`. The other argument is 0. */
  #skipContainer(type: ContainerType, count: number, end: number, depth: number): void {
    if (depth > REQUEST_RULES.depthMax) {
      throw refusal(`it is nested deeper than ${REQUEST_RULES.depthMax} levels`);
    }
    const id = this.#sizes.length;
    this.#sizes.push(0);
    const before = this.#expandedBytes;
    let keyCount = 0;
    for (let i = 0; i < count || this.#at < end; i += 1) {
      const start = this.#at;
      this.skipValue(depth + 1);
      if (type === 'array') {
        continue;
      }
      if (type === 'map' || type === 'set') {
        keyCount = this.#countKey(start, keyCount);
      } else if (this.#at - start > NAME_BYTES_MAX) {
        this.#longNameCount = this.#countKey(start, this.#longNameCount);
      }
      if (type !== 'set') {
        this.skipValue(depth + 1);
      }
    }
    this.#sizes[id] = 1 + this.#expandedBytes - before;
  }

  /** Counts the comparisons of the key that was just skipped, and returns the new number of counted keys in its table. */
  #countKey(start: number, earlierCount: number): number {
    const weight = this.#keyWeight(start);
    if (weight === KEY_WEIGHTS.uncounted) {
      return earlierCount;
    }
    const keyBytes = this.#at - start;
    const comparisonCost = weight * Math.ceil(keyBytes / COMPARED_BYTES);
    this.#comparisonCount += earlierCount * comparisonCost;
    const countMax = FREE_COMPARISONS + COMPARISONS_PER_BYTE * this.#bytes.byteLength;
    if (this.#comparisonCount > countMax) {
      throw refusal(
        'its collections have too many keys (the limit is about 10,000 numbers, 5,000 strings of digits, 2,000 bigints ' +
          'or 500 strings above 8 KiB); send an array of the members or entries, or split the request',
      );
    }
    return earlierCount + 1;
  }

  #keyWeight(start: number): number {
    const tag = this.#bytes[start] ?? 0;
    if (tag >= 0x80 && tag < 0xc0) {
      return tag < 0xa0 ? KEY_WEIGHTS.uncounted : this.#stringWeight(start + 1);
    }
    switch (tag) {
      case 0xc6:
      case 0xdd:
      case 0xdf:
        return KEY_WEIGHTS.uncounted;
      case 0xd9:
      case 0xdb:
        return this.#stringWeight(start + (tag === 0xd9 ? 2 : 5));
      case 0xc9:
      case 0xd4:
      case 0xd6:
      case 0xd7:
        return extWeight(this.#bytes[start + (tag === 0xc9 ? 5 : 1)]);
      default:
        // Null and booleans count as numbers.
        return KEY_WEIGHTS.number;
    }
  }

  /** @param start The offset of the first character of the string that was just skipped. */
  #stringWeight(start: number): number {
    const length = this.#at - start;
    let isInteger = length <= INTEGER_DIGITS_MAX;
    for (let at = start; isInteger && at < this.#at; at += 1) {
      const byte = this.#bytes[at] ?? 0;
      isInteger = byte >= 0x30 && byte <= 0x39;
    }
    return isInteger || length > NAME_BYTES_MAX ? KEY_WEIGHTS.string : KEY_WEIGHTS.uncounted;
  }

  get #expandedBytes(): number {
    return this.#at + this.#holeCount + this.#repeatedBytes;
  }

  /** Skips an object that has no members. */
  #skipBinary(length: number): void {
    this.#skip(length);
    this.#sizes.push(1 + length);
  }

  #countReference(id: number): void {
    const sizeBytes = this.#sizes[id];
    if (sizeBytes === undefined) {
      throw this.#malformed();
    }
    if (sizeBytes === 0) {
      throw refusal('a client may not send a value that contains itself');
    }
    this.#repeatedBytes += sizeBytes;
    const bytesMax = Math.min(MAX_FRAME_BYTES, REPETITIONS_MAX * this.#bytes.byteLength);
    if (this.#repeatedBytes > bytesMax) {
      throw refusal(`its references to the same objects repeat more than ${bytesMax} bytes; split it, or send copies`);
    }
  }

  #countHoles(count: number): void {
    this.#holeCount += count;
    const countMax = FREE_HOLES + this.#bytes.byteLength;
    if (this.#holeCount > countMax) {
      throw refusal(`its arrays have more than ${countMax} holes; use a Map in place of a sparse array`);
    }
  }

  /** Reads a big-endian integer. */
  #unsigned(length: number): number {
    this.#skip(length);
    let value = 0;
    for (let at = this.#at - length; at < this.#at; at += 1) {
      value = 256 * value + (this.#bytes[at] ?? 0);
    }
    return value;
  }

  #skip(length: number): void {
    if (this.#at + length > this.#bytes.byteLength) {
      throw this.#malformed();
    }
    this.#at += length;
  }

  #malformed(): SerializationError {
    return refusal(`the default codec cannot decode its ${this.#bytes.byteLength} bytes, at byte ${this.#at}`);
  }
}
