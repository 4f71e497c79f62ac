/**
 * Schemas that validate and encode the bodies of remote calls.
 *
 * ```text
 *   JSON length : u32 | JSON | raw bytes of the binary fields, in schema order
 * ```
 *
 * In the JSON, a binary field is replaced by its length. Its bytes are never escaped, and the decoder returns a view of
 * them. A JSON length of 0 is followed by the schema's `CompactForm` instead.
 *
 * Bodies use JSON, not the codec for application values, for two reasons. The same schema can validate HTTP requests.
 * And JSON has no shared references or sparse arrays, so a small body cannot decode to a huge value.
 */

import { ProtocolError } from '../../base/errors.ts';
import { COUNTER_MAX, isCounter, isNodeId, type LogId, type NodeId } from '../../core/ids.ts';
import type { JsonValue } from '../../core/membership/membership.ts';
import { ByteReader, ByteWriter, protocolErrorIn, putU32 } from '../bytes.ts';

/**
 * What to do with a field that a schema lacks, at any depth. A request that changes something must `reject` it, so that
 * an option is never ignored. Reports and responses `ignore` it, so that a newer peer can add one. A binary field cannot
 * be ignored, because its bytes remain.
 */
export type UnknownFields = 'reject' | 'ignore';

/** Validates and encodes values of type `T` in a call body. */
export interface Schema<T> {
  /**
   * Validates the JSON value of the field `name`. Binary fields take their bytes from `raw`.
   * @throws ProtocolError
   */
  read(value: unknown, name: string, raw: ByteReader, unknownFields?: UnknownFields): T;
  /**
   * Returns the JSON form of `value`, and appends its binary fields to `raw`. A schema without binary fields may omit
   * this method; the value is then serialized as it is.
   */
  write?(value: T, raw: Uint8Array[]): unknown;
  /** A faster encoding than JSON. It is used only if this is the schema of a whole body. */
  readonly compact?: CompactForm<T> | undefined;
}

/** A binary encoding for a body that is sent so often that the cost of JSON matters. It need not cover every value. */
export interface CompactForm<T> {
  /** Returns the size of the encoding in bytes, or `null` for a value that needs JSON. */
  sizeOf(value: T): number | null;
  write(value: T, writer: ByteWriter): void;
  /** @throws ProtocolError */
  read(reader: ByteReader): T;
}

/** One schema for each field of `T`. */
export type Fields<T> = { readonly [Name in keyof Required<T>]: Schema<T[Name]> };

const LENGTH_BYTES = 4;

const invalidBody = protocolErrorIn('call body');

/** Encodes a value without validating it: the receiver does that. Binary fields are copied once. */
export function encodeBody<T>(schema: Schema<T>, value: T): Uint8Array {
  const compactBytes = schema.compact?.sizeOf(value) ?? null;
  if (compactBytes !== null) {
    const writer = new ByteWriter(LENGTH_BYTES + compactBytes);
    writer.u32(0);
    schema.compact?.write(value, writer);
    return writer.finish();
  }
  const raw: Uint8Array[] = [];
  const text = JSON.stringify(write(schema, value, raw));
  let offset = LENGTH_BYTES + Buffer.byteLength(text);
  const body = Buffer.allocUnsafe(raw.reduce((sum, field) => sum + field.byteLength, offset));
  const jsonBytes = body.write(text, LENGTH_BYTES);
  putU32(body, 0, jsonBytes);
  for (const field of raw) {
    body.set(field, offset);
    offset += field.byteLength;
  }
  return body;
}

/**
 * Decodes and validates a body. Binary fields are views of `body`.
 * @throws ProtocolError
 */
export function decodeBody<T>(schema: Schema<T>, body: Uint8Array, unknownFields: UnknownFields = 'reject'): T {
  const reader = new ByteReader(body, invalidBody, COUNTER_MAX);
  const jsonBytes = reader.u32();
  const value =
    jsonBytes === 0 && schema.compact !== undefined
      ? schema.compact.read(reader)
      : schema.read(parseJson(reader.raw(jsonBytes)), 'body', reader, unknownFields);
  reader.end();
  return value;
}

/**
 * Validates parsed JSON that has no binary fields.
 * @throws ProtocolError
 */
export function validate<T>(schema: Schema<T>, value: unknown, name: string = 'body'): T {
  return schema.read(value, name, new ByteReader(new Uint8Array(0), invalidBody));
}

/** Accepts the values for which `isValid` returns true. `expected` describes them in the error. */
export function matching<T>(expected: string, isValid: (value: unknown) => boolean): Schema<T> {
  return {
    read(value, name) {
      if (!isValid(value)) {
        throw new ProtocolError(`${name} must be ${expected}`);
      }
      // Safe: checked above.
      return value as T;
    },
  };
}

export const json: Schema<JsonValue> = matching('a JSON value', (value) => value !== undefined);
export const boolean: Schema<boolean> = matching('a boolean', (value) => typeof value === 'boolean');
export const string: Schema<string> = matching('a string', (value) => typeof value === 'string');
export const number: Schema<number> = matching('a number', Number.isFinite);
export const record: Schema<Readonly<Record<string, JsonValue>>> = matching('an object', isObject);
export const nodeId: Schema<NodeId> = matching('a node ID (a positive integer)', isNodeId);

/** A term, an index or a size. */
export const counter: Schema<number> = matching(
  `an integer from 0 to ${COUNTER_MAX}`,
  (value) => isCounter(value) && value <= COUNTER_MAX,
);

export const logId: Schema<LogId> = object({ term: counter, index: counter });

/** Bytes that are sent raw. */
export const bytes: Schema<Uint8Array> = {
  read: (length, name, raw) => raw.raw(counter.read(length, name, raw)),
  write(value, raw) {
    raw.push(value);
    return value.byteLength;
  },
};

/** A value that has its own binary format. `decode` must validate it. */
export function encoded<T>(encode: (value: T) => Uint8Array, decode: (bytes: Uint8Array) => T): Schema<T> {
  return {
    read: (length, name, raw) => decode(bytes.read(length, name, raw)),
    write: (value, raw) => write(bytes, encode(value), raw),
  };
}

export function oneOf<const T extends string>(...values: readonly T[]): Schema<T> {
  return matching(values.join(' or '), (value) => values.some((each) => each === value));
}

export function optional<T>(schema: Schema<T>): Schema<T | undefined> {
  return or(undefined, schema);
}

export function nullable<T>(schema: Schema<T>): Schema<T | null> {
  return or(null, schema);
}

export function array<T>(item: Schema<T>, maxLength: number = Number.POSITIVE_INFINITY): Schema<readonly T[]> {
  return {
    read(value, name, raw, unknownFields) {
      if (!Array.isArray(value)) {
        throw new ProtocolError(`${name} must be an array`);
      }
      if (value.length > maxLength) {
        throw new ProtocolError(`${name} has ${value.length} items; the limit is ${maxLength}`);
      }
      return value.map((each) => item.read(each, name, raw, unknownFields));
    },
    ...(item.write && { write: (value, raw) => value.map((each) => write(item, each, raw)) }),
  };
}

/** An object with these fields. Others are rejected by default; see `UnknownFields`. */
export function object<T>(fields: Fields<T>): Schema<T> {
  const entries: readonly [string, Schema<unknown>][] = Object.entries(fields);
  const binary = entries.filter(([, schema]) => schema.write !== undefined);
  return {
    read(value, name, raw, unknownFields) {
      if (!isObject(value)) {
        throw new ProtocolError(`${name} must be an object`);
      }
      const unknown = Object.keys(value).find((key) => !Object.hasOwn(fields, key));
      if (unknown !== undefined && unknownFields !== 'ignore') {
        const known = Object.keys(fields).join(', ') || 'none';
        throw new ProtocolError(`${name} has the unknown field "${unknown.slice(0, 100)}"; known fields: ${known}`);
      }
      const result: Record<string, unknown> = {};
      for (const [key, schema] of entries) {
        const field = schema.read(value[key], key, raw, unknownFields);
        if (field !== undefined) {
          result[key] = field;
        }
      }
      // Safe: every field has passed its schema.
      return result as T;
    },
    ...(binary.length > 0 && {
      write(value, raw) {
        // Safe: T is an object type.
        const result = { ...value } as Record<string, unknown>;
        for (const [key, schema] of binary) {
          result[key] = write(schema, result[key], raw);
        }
        return result;
      },
    }),
  };
}

/** Like `schema`, but always ignores unknown fields, at any depth. */
export function open<T>(schema: Schema<T>): Schema<T> {
  return { ...schema, read: (value, name, raw) => schema.read(value, name, raw, 'ignore') };
}

/** A union of two object types: `present` if the value has the field `key`, otherwise `absent`. */
export function either<A, B>(key: string & keyof A, present: Schema<A>, absent: Schema<B>): Schema<A | B> {
  const schemaOf = (value: unknown): Schema<A | B> => (isObject(value) && key in value ? present : absent);
  return {
    read: (value, name, raw, unknownFields) => schemaOf(value).read(value, name, raw, unknownFields),
    write: (value, raw) => write(schemaOf(value), value, raw),
  };
}

function parseJson({ buffer, byteOffset, byteLength }: Uint8Array): unknown {
  try {
    return JSON.parse(Buffer.from(buffer, byteOffset, byteLength).toString());
  } catch (error) {
    throw invalidBody('malformed JSON', error);
  }
}

function or<T, const Empty>(empty: Empty, schema: Schema<T>): Schema<T | Empty> {
  return {
    read: (value, name, raw, unknownFields) => (value === empty ? empty : schema.read(value, name, raw, unknownFields)),
    // Safe: a value that is not `empty` is a T.
    ...(schema.write && { write: (value, raw) => (value === empty ? empty : write(schema, value as T, raw)) }),
  };
}

function write<T>(schema: Schema<T>, value: T, raw: Uint8Array[]): unknown {
  return schema.write === undefined ? value : schema.write(value, raw);
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}
