/**
 * Hashes plain data by value, so that nodes can compare their states. The hash of a container is computed from the
 * hashes of its members, as in a Merkle tree. It therefore does not depend on which objects are shared. That matters
 * because sharing differs between nodes: a state may share objects with the program's constants, but no longer does
 * once it has been restored from a snapshot.
 *
 * The hash also ignores the order of an object's properties, whether an object is frozen, and the class of binary data.
 * The order of a `Map` or `Set` counts. A circular reference is hashed as the number of levels up to the container that
 * it refers to.
 *
 * The value of a property named `$packed` is skipped. The library stores encoded values under that name (see
 * `app/tables.ts`). Their bytes depend on details that the hash must ignore, such as the order of properties.
 *
 * The mixing function is taken from MurmurHash3. It detects accidents, not attacks.
 */

import { types } from 'node:util';
import { crcIn, crcOf, crcOfText } from '../base/crc.ts';
import { ValueCodec } from './msgpack-codec.ts';
import { type Inspected, isObject, type KnownMembers, listMembers } from './state-containers.ts';
import { bytesOf, containerTypeOf, EXT, hasHoles, nameOfClass, VALUE_RULES } from './value-format.ts';
import { ObjectMap } from './value-writer.ts';

/** The initial hash for each kind of value. Changing this file's results requires a new `ContentChecksum.method`. */
const SEED = {
  integer: 1,
  float: 2,
  string: 3,
  other: 4,
  date: 5,
  binary: 6,
  cycle: 7,
  object: 8,
  array: 9,
  map: 10,
  set: 11,
};

/**
 * The length up to which a string is hashed in JavaScript. Longer strings are hashed by native code, which is faster
 * once the cost of the call is amortized.
 */
const SHORT_STRING_LENGTH_MAX = 128;

/** Hashing this many bytes of a string or of binary data counts as one step. */
const BYTES_PER_STEP = 64;

/**
 * The hash of a container is not cached if the container has only primitives, and at most this many. Hashing such a
 * container again is cheaper than caching its hash.
 */
const FLAT_MEMBERS_MAX = 16;

const float = new DataView(new ArrayBuffer(8));

/** The progress of hashing one object. */
interface Visit {
  /** `null` if the hash is not cached. */
  value: object | null;
  /** The object's position in the stack; `FINISHED` for a date or binary data, whose `hash` is final at once. */
  readonly depth: number;
  hash: number;
  readonly members: readonly unknown[];
  /**
   * The property names of the members. `null` for a container whose members are identified by their order, such as an
   * array.
   */
  readonly names: readonly string[] | null;
  /** The number of members that `hash` covers. */
  count: number;
}

/** The `depth` of a visit whose hash is final. */
const FINISHED = -1;

const NO_MEMBERS: readonly unknown[] = [];

/** Hashes one value of any size and depth, in steps. */
export class ValueHasher {
  /** A lower bound for the encoded size of what has been hashed. */
  sizeBytes = 0;
  /**
   * The copy-on-write copy that is read if the value changes during hashing. It may be set between two calls of `run`,
   * but must be set before the first change.
   */
  copy: { get(value: object): Inspected | undefined } | null = null;
  readonly #root: Visit;
  readonly #stack: Visit[];
  /** The hash of each object that is finished, and the visit of each that is not. Keeping all visits would take far more memory. */
  readonly #known = new ObjectMap<number | Visit>();
  #stepsLeft = 0;

  constructor(value: unknown) {
    this.#root = { value: null, depth: 0, hash: 0, members: [value], names: null, count: 0 };
    this.#stack = [this.#root];
  }

  /** The members of the containers that are being hashed. */
  get openContainers(): KnownMembers {
    return new Map(this.#stack.map(({ value, members }) => [value, members]));
  }

  /**
   * Continues for about `steps` values. Returns the hash, or `null` if it is not complete yet.
   * @throws TypeError if the value is not plain data
   */
  run(steps: number): number | null {
    const stack = this.#stack;
    this.#stepsLeft = steps;
    for (let visit = stack.at(-1); visit !== undefined; visit = stack.at(-1)) {
      if (this.#stepsLeft <= 0) {
        return null;
      }
      this.#continue(visit);
    }
    return this.#root.hash >>> 0;
  }

  /** Hashes members until one of them must be visited first, or the steps are used up. */
  #continue(visit: Visit): void {
    while (visit.count < visit.members.length) {
      const member = visit.names?.[visit.count] === '$packed' ? null : visit.members[visit.count];
      const hash = isObject(member) ? this.#object(member) : this.#primitive(member);
      if (hash === null) {
        return;
      }
      this.#add(visit, hash);
      if (this.#stepsLeft <= 0) {
        return;
      }
    }
    this.#stack.pop();
    visit.hash = mix(visit.hash, visit.count);
    if (visit.value !== null) {
      this.#known.replace(visit.value, visit.hash);
    }
    const parent = this.#stack.at(-1);
    if (parent !== undefined) {
      this.#add(parent, visit.hash);
    }
  }

  /**
   * Adds a member's hash to its container's hash. The hashes of named members are summed, so that their order does not
   * matter.
   */
  #add(visit: Visit, hash: number): void {
    const name = visit.names?.[visit.count];
    if (name === undefined) {
      visit.hash = mix(visit.hash, hash);
    } else {
      const propertyHash = mix(this.#string(name), hash);
      visit.hash = (visit.hash + propertyHash) | 0;
    }
    visit.count += 1;
    this.sizeBytes += 1;
    this.#stepsLeft -= 1;
  }

  /**
   * Returns the hash of an object, or `null` after pushing it onto the stack because its members must be hashed first.
   */
  #object(value: object): number | null {
    const known = this.#known.get(value);
    if (known !== undefined) {
      return typeof known === 'number' ? known : mix(SEED.cycle, this.#stack.length - known.depth);
    }
    const visit = this.#open(value);
    if (visit.depth === FINISHED) {
      this.#known.add(value, visit.hash);
      return visit.hash;
    }
    const isWorthCaching = visit.members.length > FLAT_MEMBERS_MAX || visit.members.some(isObject);
    if (isWorthCaching) {
      this.#known.add(value, visit);
    } else {
      visit.value = null;
    }
    this.#stack.push(visit);
    return null;
  }

  /**
   * Starts the visit of an object. Its members are listed immediately, because `apply` may modify the object before
   * they have all been hashed.
   */
  #open(value: object): Visit {
    const copied = this.copy?.get(value);
    if (copied !== undefined && copied.fault !== null) {
      throw new TypeError(`the state contains ${copied.fault}`);
    }
    const content = copied?.content ?? value;
    const type = copied === undefined ? containerTypeOf(value) : copied.type;
    if (type === null) {
      return { value, depth: FINISHED, hash: this.#leaf(content), members: NO_MEMBERS, names: null, count: 0 };
    }
    const depth = this.#stack.length;
    const isSparse = Array.isArray(content) && hasHoles(content);
    if (type === 'object' || type === 'dictionary' || isSparse) {
      const hash = isSparse ? mix(SEED.array, content.length) : SEED.object;
      const names = Object.keys(content);
      // Avoid `Object.values` for a large object, because it would sort the properties again, as `Object.keys` just
      // did.
      const members =
        names.length > FLAT_MEMBERS_MAX ? names.map((name) => Reflect.get(content, name)) : Object.values(content);
      return { value, depth, hash, members, names, count: 0 };
    }
    return { value, depth, hash: SEED[type], members: listMembers(content, type), names: null, count: 0 };
  }

  #leaf(value: object): number {
    if (types.isDate(value)) {
      return mix(SEED.date, this.#primitive(value.getTime()));
    }
    if (ArrayBuffer.isView(value) || types.isArrayBuffer(value)) {
      this.#count(value.byteLength);
      return mix(SEED.binary, crcOf([bytesOf(value)]));
    }
    throw new TypeError(`the state contains an instance of ${nameOfClass(value)}, which is not plain data`);
  }

  #primitive(value: unknown): number {
    if (typeof value === 'string') {
      return this.#string(value);
    }
    if (typeof value === 'function' || typeof value === 'symbol') {
      throw new TypeError(`the state contains a ${typeof value}, which is not plain data`);
    }
    if (typeof value !== 'number') {
      return hashOfName(value);
    }
    const isInt32 = (value | 0) === value;
    if (!isInt32 && !Number.isNaN(value)) {
      this.sizeBytes += float.byteLength;
    }
    return hashOfNumber(value);
  }

  #string(text: string): number {
    this.#count(text.length);
    return hashOfString(text);
  }

  #count(bytes: number): void {
    this.sizeBytes += bytes;
    this.#stepsLeft -= Math.floor(bytes / BYTES_PER_STEP);
  }
}

/**
 * Hashes a value in one step.
 * @throws TypeError if it is not plain data
 */
export function hashOfValue(value: unknown): number {
  return new ValueHasher(value).run(Number.POSITIVE_INFINITY) ?? 0;
}

const values = new ValueCodec('value');

/**
 * Returns `hashOfValue([name, value])` for a value that a `ValueCodec` has encoded. Common values are hashed without
 * being decoded, which is several times as fast. If the bytes cannot be decoded, they are hashed as binary data.
 */
export function hashOfEntry(name: string, bytes: Uint8Array): number {
  const hash = new EncodedHasher(bytes).run();
  if (!Number.isNaN(hash)) {
    // `ValueHasher` hashes the array `[name, value]`, and then a root that contains only this array. Do the same.
    const membersHash = mix(mix(SEED.array, hashOfString(name)), hash);
    const arrayHash = mix(membersHash, 2);
    const rootHash = mix(mix(0, arrayHash), 1);
    return rootHash >>> 0;
  }
  try {
    return hashOfValue([name, values.decode(bytes)]);
  } catch {
    return hashOfValue([name, bytes]);
  }
}

/** The result of `EncodedHasher` for a value that it cannot hash without decoding. */
const UNSUPPORTED = Number.NaN;

const [NULL_HASH, FALSE_HASH, TRUE_HASH] = [hashOfName(null), hashOfName(false), hashOfName(true)];
const PACKED_BYTES = Buffer.from('\xa7$packed', 'latin1');

/** Computes the same hash as `ValueHasher`, directly from bytes in the encoding of `value-format.ts`. */
class EncodedHasher {
  readonly #bytes: Uint8Array;
  #at = 1;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  run(): number {
    const hash = this.#bytes[0] === 1 ? this.#value(0) : UNSUPPORTED;
    return this.#at === this.#bytes.length ? hash : UNSUPPORTED;
  }

  #value(depth: number): number {
    const tag = this.#byte();
    if (tag === undefined || depth > VALUE_RULES.depthMax) {
      return UNSUPPORTED;
    }
    if (tag < 0x80 || tag >= 0xe0) {
      const signedByte = (tag << 24) >> 24;
      return mix(SEED.integer, signedByte);
    }
    if (tag < 0xa0) {
      return tag < 0x90 ? this.#object(tag & 0x0f, depth) : this.#array(tag & 0x0f, depth);
    }
    switch (tag) {
      case 0xc0:
        return NULL_HASH;
      case 0xc2:
        return FALSE_HASH;
      case 0xc3:
        return TRUE_HASH;
      case 0xc6:
        return this.#binary(this.#u32());
      case 0xc9: {
        const length = this.#u32();
        // The first byte of the content is the class of the data.
        const type = this.#bytes[this.#at];
        this.#at += 2;
        return type === EXT.memory && length > 0 ? this.#binary(length - 1) : UNSUPPORTED;
      }
      case 0xcb:
        return this.#float();
      case 0xd2:
        return mix(SEED.integer, this.#u32());
      case 0xd7: {
        const type = this.#byte();
        return type === EXT.date ? mix(SEED.date, this.#float()) : UNSUPPORTED;
      }
      case 0xd9:
        return this.#text(this.#byte() ?? 0);
      case 0xdb:
        return this.#text(this.#u32());
      case 0xdd:
        return this.#array(this.#u32(), depth);
      case 0xdf:
        return this.#object(this.#u32(), depth);
      default:
        return tag < 0xc0 ? this.#text(tag & 0x1f) : UNSUPPORTED;
    }
  }

  #array(count: number, depth: number): number {
    let hash = SEED.array;
    for (let left = count; left > 0; left -= 1) {
      const item = this.#value(depth + 1);
      if (Number.isNaN(item)) {
        return UNSUPPORTED;
      }
      hash = mix(hash, item);
    }
    return mix(hash, count);
  }

  #object(count: number, depth: number): number {
    const bytes = this.#bytes;
    let hash = SEED.object;
    for (let left = count; left > 0; left -= 1) {
      const start = this.#at;
      const isPacked =
        bytes[start + 1] === PACKED_BYTES[1] && PACKED_BYTES.every((byte, i) => byte === bytes[start + i]);
      const name = this.#value(depth + 1);
      const member = Number.isNaN(name) ? UNSUPPORTED : this.#value(depth + 1);
      if (Number.isNaN(member)) {
        return UNSUPPORTED;
      }
      hash = (hash + mix(name, isPacked ? NULL_HASH : member)) | 0;
    }
    return mix(hash, count);
  }

  #text(length: number): number {
    const bytes = this.#bytes;
    const start = this.#at;
    const end = start + length;
    this.#at = end;
    if (end > bytes.length) {
      return UNSUPPORTED;
    }
    // A UTF-16 code unit takes at most three bytes, so this string is certainly longer than `SHORT_STRING_LENGTH_MAX`.
    if (length > 3 * SHORT_STRING_LENGTH_MAX) {
      return mix(SEED.string, crcIn(bytes, start, end));
    }
    let bits = 0;
    let hash = mix(SEED.string, length);
    for (let at = start; at < end; at += 2) {
      const low = bytes[at] ?? 0;
      const high = at + 1 < end ? (bytes[at + 1] ?? 0) : 0;
      const word = low | (high << 16);
      bits |= word;
      hash = mix(hash, word);
    }
    // The loop took each byte for one UTF-16 code unit, which holds only for ASCII. Decode any other string.
    const isAscii = (bits & 0x80_0080) === 0;
    if (!isAscii) {
      return hashOfString(Buffer.from(bytes.buffer, bytes.byteOffset + start, length).toString());
    }
    return length > SHORT_STRING_LENGTH_MAX ? mix(SEED.string, crcIn(bytes, start, end)) : hash;
  }

  #binary(length: number): number {
    this.#at += length;
    return this.#at > this.#bytes.length
      ? UNSUPPORTED
      : mix(SEED.binary, crcIn(this.#bytes, this.#at - length, this.#at));
  }

  #float(): number {
    float.setUint32(0, this.#u32());
    float.setUint32(4, this.#u32());
    return hashOfNumber(float.getFloat64(0));
  }

  #byte(): number | undefined {
    const byte = this.#bytes[this.#at];
    this.#at += 1;
    return byte;
  }

  #u32(): number {
    let word = 0;
    for (let i = 0; i < 4; i += 1) {
      word = (word << 8) | (this.#byte() ?? 0);
    }
    return word >>> 0;
  }
}

function hashOfName(value: unknown): number {
  return mix(SEED.other, hashOfText(String(value)));
}

function hashOfNumber(value: number): number {
  const isInt32 = (value | 0) === value;
  if (isInt32) {
    return mix(SEED.integer, value);
  }
  // NaN has many bit patterns, so hash its name instead of its bits.
  if (Number.isNaN(value)) {
    return hashOfName(value);
  }
  float.setFloat64(0, value);
  return mix(mix(SEED.float, float.getInt32(0)), float.getInt32(4));
}

function hashOfString(text: string): number {
  return text.length > SHORT_STRING_LENGTH_MAX ? mix(SEED.string, crcOfText(text)) : hashOfText(text);
}

function hashOfText(text: string): number {
  let hash = mix(SEED.string, text.length);
  for (let at = 0; at < text.length; at += 2) {
    const low = text.charCodeAt(at);
    const high = at + 1 < text.length ? text.charCodeAt(at + 1) : 0;
    hash = mix(hash, low | (high << 16));
  }
  return hash;
}

/**
 * Adds a 32-bit word to a hash. MurmurHash3's finalizer runs after every word, not only at the end, because
 * intermediate hashes are summed and must already be well mixed.
 */
function mix(hash: number, word: number): number {
  let mixed = (Math.imul(hash, 0xcc9e_2d51) + 0xe654_6b64) ^ word;
  mixed = Math.imul(mixed ^ (mixed >>> 16), 0x85eb_ca6b);
  mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2_ae35);
  return mixed ^ (mixed >>> 16);
}
