/** The default codec, for requests and responses that are plain data. */

import { ByteSlabs } from '../base/byte-slabs.ts';
import { SerializationError } from '../base/errors.ts';
import type { Codec } from '../base/ports/codec.ts';
import { isError } from '../base/realm.ts';
import { REQUEST_RULES, VALUE_RULES, type ValueRules } from './value-format.ts';
import { ValueReader } from './value-reader.ts';
import { ValueFault, ValueWriter } from './value-writer.ts';

/** The format version, which is the first byte of every encoded value. */
const FORMAT = 1;

/** After encoding a value larger than this, the codec releases its buffer instead of reusing it. */
const REUSED_BYTES_MAX = 1024 * 1024;

/**
 * Creates the default codec, which is based on MessagePack.
 *
 * It encodes plain data: `null`, `undefined`, booleans, numbers, bigints, strings, arrays, plain objects, `Map`, `Set`,
 * `Date`, `ArrayBuffer`, `DataView`, typed arrays and `Buffer`, in any nesting. Values are decoded unchanged, including
 * negative zero, holes in arrays, objects without a prototype, lone surrogates and shared references. Decoded binary
 * data is a copy. Each value is encoded independently of all others.
 *
 * Any other value throws a `SerializationError` that gives its path: functions, symbols, class instances, symbol keys,
 * and collections with extra properties, such as the result of `match`. Requests may nest 256 levels deep and must not
 * have a `__proto__` field; responses may nest 512 levels deep. Getters become plain values, and decoded values are not
 * frozen. An object whose prototype is empty, such as Fastify's `params`, is decoded without a prototype.
 *
 * A response may also be an `Error`. Its name, message and own properties are preserved, but its class and stack are
 * not.
 *
 * Encoded values of up to 1 KiB share 4 KiB slabs, with separate slabs for requests and responses, and are never
 * overwritten. Larger values have their own buffer.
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
    // The types of decoded values cannot be checked at run time; they are assumed to match what was encoded.
    decodeRequest: (bytes) => requests.decode(bytes) as Request,
    encodeResponse(response) {
      if (!isError(response)) {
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

/**
 * The request encoder of each `msgpackCodec`. It is looked up by object identity, because a codec that is derived from
 * `msgpackCodec` may override its methods.
 */
const requestCodecs = new WeakMap<object, ValueCodec>();

/** Returns the request encoder of a `msgpackCodec`, which can reserve space for a header; `null` for other codecs. */
export function requestCodecOf(codec: object): ValueCodec | null {
  return requestCodecs.get(codec) ?? null;
}

/**
 * The first byte of a response that is an `Error`. Other values start with their format version, which is never 0xff.
 */
const ERROR_MARK = new Uint8Array([0xff]);

/** Encodes and decodes values in the format of `msgpackCodec`. `what` names the values in error messages. */
export class ValueCodec {
  readonly #what: string;
  readonly #rules: ValueRules;
  readonly #reader: ValueReader;
  /**
   * The writer to reuse. It is `null` during `encode`, so that a nested call gets its own writer. Such a call occurs if
   * a getter in the value encodes another value.
   */
  #writer: ValueWriter | null = null;
  readonly #slabs = new ByteSlabs();

  constructor(what: string, rules: ValueRules = VALUE_RULES) {
    this.#what = what;
    this.#rules = rules;
    this.#reader = new ValueReader(rules);
  }

  /** Encodes `value`, and reserves `headBytes` before it for the caller to fill in. */
  encode(value: unknown, headBytes: number = 0): Uint8Array {
    const writer = this.#takeWriter();
    const end = this.encodeAt(writer, 0, value);
    // Copy the result, because the writer reuses its buffer.
    const copy = this.#slabs.take(headBytes + end);
    copy.set(new Uint8Array(writer.output.buffer, 0, end), headBytes);
    this.#keepWriter(writer, end);
    return copy;
  }

  /** Encodes `value` as a string with one character per byte. */
  encodeAsLatin1(value: unknown): string {
    const writer = this.#takeWriter();
    const end = this.encodeAt(writer, 0, value);
    this.#keepWriter(writer, end);
    return writer.output.toString('latin1', 0, end);
  }

  #takeWriter(): ValueWriter {
    const writer = this.#writer ?? new ValueWriter(this.#rules);
    this.#writer = null;
    return writer;
  }

  #keepWriter(writer: ValueWriter, usedBytes: number): void {
    this.#writer = usedBytes > REUSED_BYTES_MAX ? null : writer;
  }

  /** Encodes `value` at the offset `start` of the writer's output, and returns its end. */
  encodeAt(writer: ValueWriter, start: number, value: unknown): number {
    try {
      const end = writer.encode(value, start + 1);
      writer.output[start] = FORMAT;
      return end;
    } catch (error) {
      if (!(error instanceof ValueFault)) {
        throw new SerializationError(`cannot encode the ${this.#what}`, error);
      }
      const { path, message } = error;
      throw new SerializationError(`cannot encode ${this.#what}${path}: ${message}; use plain data`);
    }
  }

  /** Decodes the value between `start` and `end`. The result does not refer to `bytes`. */
  decode(bytes: Uint8Array, start: number = 0, end: number = bytes.byteLength): unknown {
    const format = start < end ? bytes[start] : undefined;
    if (format !== FORMAT) {
      throw new SerializationError(
        `cannot decode ${this.#what} (${end - start} bytes): unknown format version ${format}`,
      );
    }
    try {
      return this.#reader.decode(bytes, start + 1, end);
    } catch (error) {
      throw new SerializationError(`cannot decode ${this.#what} (${end - start} bytes)`, error);
    }
  }
}

/** An `Error` that a state machine returned, as plain data. The stack is omitted because it differs between nodes. */
interface ErrorFields {
  readonly name: string;
  readonly message: string;
  /** The error's own enumerable properties, such as `code`. */
  readonly fields: Readonly<Record<string, unknown>>;
}

function fieldsOfError(error: Error): ErrorFields {
  const { name, message } = error;
  return { name: String(name), message: String(message), fields: { ...error } };
}

/** Rebuilds an error as a plain `Error` with the original name. The original class is not restored. */
function errorOfFields(parts: unknown): Error {
  // The value comes from `fieldsOfError`, possibly on another node, and is checked below.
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
