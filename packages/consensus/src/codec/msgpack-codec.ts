/** The default codec: for requests and responses that are plain data. */
import { SerializationError } from '../base/errors.ts';
import type { Codec } from '../ports/codec.ts';
import { REQUEST_RULES, VALUE_RULES, type ValueRules } from './value-format.ts';
import { ValueReader } from './value-reader.ts';
import { ValueFault, ValueWriter } from './value-writer.ts';

/** The first byte of all that is encoded. */
const FORMAT = 1;

/** A larger buffer is not kept for the next value. */
const KEPT_BYTES_MAX = 1024 * 1024;

/**
 * Encodes plain data: `null`, `undefined`, booleans, numbers, bigints, strings, arrays, plain objects, `Map`, `Set`,
 * `Date`, `ArrayBuffer`, `DataView`, typed arrays and `Buffer`, nested at will. Values come back unchanged, including
 * negative zeros, holes in arrays, objects without a prototype, lone surrogates, and shared references. Binary data
 * comes back with memory of its own. Each value is encoded by itself: no bytes are needed to read others.
 *
 * A `SerializationError` names the path of anything else: functions, symbols, class instances, symbol keys, and
 * collections with extra properties, such as the result of `match`. Requests may nest 256 levels deep and have no
 * `__proto__` field; other values may nest 512. Getters become plain values, and nothing stays frozen.
 *
 * A response may also be an `Error`: its name, message and own properties arrive, but not its class or stack.
 *
 * Encoded values of up to 1 KiB lie next to each other in slabs of 4 KiB, requests apart from responses; they are never
 * written again. Larger ones have their memory to themselves.
 *
 * @example
 * ```ts
 * const codec = msgpackCodec<{ readonly key: string; readonly value: number }, void>();
 * codec.decodeRequest(codec.encodeRequest({ key: 'a', value: 1 }));
 * ```
 */
export function msgpackCodec<Request, Response>(): Codec<Request, Response> {
  const requests = new ValueCodec('request', REQUEST_RULES);
  const responses = new ValueCodec('response');
  const codec: Codec<Request, Response> = {
    id: 'msgpack/1',
    encodeRequest: (request) => requests.encode(request),
    // What was encoded as a request is one: the type can't be checked any further.
    decodeRequest: (bytes) => requests.decode(bytes) as Request,
    encodeResponse(response) {
      if (!(response instanceof Error)) {
        return responses.encode(response);
      }
      return Buffer.concat([ERROR_MARK, responses.encode(fieldsOfError(response))]);
    },
    decodeResponse(bytes) {
      if (bytes[0] !== ERROR_MARK[0]) {
        return responses.decode(bytes) as Response;
      }
      return errorOfFields(responses.decode(bytes.subarray(1))) as Response;
    },
  };
  requestCodecs.set(codec, requests);
  return codec;
}

/** Keyed by identity: a codec derived from one may override its methods. */
const requestCodecs = new WeakMap<object, ValueCodec>();

/** What encodes the requests of `msgpackCodec`, also behind a head; `null` for other codecs. */
export function requestCodecOf(codec: object): ValueCodec | null {
  return requestCodecs.get(codec) ?? null;
}

/** Marks a response that is an `Error`; no value format uses this byte. */
const ERROR_MARK = new Uint8Array([0xff]);

/** Encodes values of one sort, named `what` in errors, as `msgpackCodec` does. */
export class ValueCodec {
  readonly #what: string;
  readonly #rules: ValueRules;
  readonly #reader: ValueReader;
  /** `null` while it writes: a getter in a value may encode another one. */
  #writer: ValueWriter | null;
  readonly #slabs = new ByteSlabs();

  constructor(what: string, rules: ValueRules = VALUE_RULES) {
    this.#what = what;
    this.#rules = rules;
    this.#reader = new ValueReader(rules);
    this.#writer = new ValueWriter(rules);
  }

  /** `headBytes` are left free before the value, for the caller to fill in. */
  encode(value: unknown, headBytes: number = 0): Uint8Array {
    let writer = this.#writer ?? new ValueWriter(this.#rules);
    this.#writer = null;
    try {
      const written = writer.encode(value, 1);
      written[0] = FORMAT;
      if (written.byteLength > KEPT_BYTES_MAX) {
        writer = new ValueWriter(this.#rules);
      }
      // What was written lies in a buffer that is used again.
      const copy = this.#slabs.take(headBytes + written.byteLength);
      copy.set(written, headBytes);
      return copy;
    } catch (error) {
      if (!(error instanceof ValueFault)) {
        throw new SerializationError(`the ${this.#what} can't be encoded`, error);
      }
      const { path, message } = error;
      throw new SerializationError(`${this.#what}${path} can't be encoded: ${message}; use plain data`);
    } finally {
      this.#writer = writer;
    }
  }

  /** `headBytes`: as for `encode`. */
  decode(bytes: Uint8Array, headBytes: number = 0): unknown {
    const format = bytes[headBytes];
    if (format !== FORMAT) {
      throw new SerializationError(`${bytes.byteLength} bytes are no ${this.#what}: unknown format ${format}`);
    }
    try {
      return this.#reader.decode(bytes, headBytes + 1);
    } catch (error) {
      throw new SerializationError(`${bytes.byteLength} bytes can't be decoded as a ${this.#what}`, error);
    }
  }
}

/** An `Error` that a state machine returned, as plain data. The stack is omitted, as it differs between nodes. */

interface ErrorFields {
  readonly name: string;
  readonly message: string;
  /** Its own properties, such as `code`. */
  readonly fields: Readonly<Record<string, unknown>>;
}

export function fieldsOfError(error: Error): ErrorFields {
  const { name, message } = error;
  return { name: String(name), message: String(message), fields: { ...error } };
}

/** An `Error` with this name, whatever class it was of. */
export function errorOfFields(parts: unknown): Error {
  // Made by `fieldsOfError`, on this node or another one.
  const { name, message, fields } = (parts ?? {}) as Partial<ErrorFields>;
  if (typeof name !== 'string' || typeof message !== 'string') {
    throw new SerializationError('the response is marked as an error, but has no name and message');
  }
  const error = new Error(message);
  const hidden = { configurable: true, writable: true };
  Object.defineProperty(error, 'name', { ...hidden, value: name });
  Object.defineProperty(error, 'stack', { ...hidden, value: `${name}: ${message}` });
  return Object.assign(error, fields);
}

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
