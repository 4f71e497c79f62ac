/**
 * The protobuf JSON mapping: 64-bit integers are strings, bytes are base64, and default values are omitted. Input may
 * use either the original or camel-case field names.
 */
import type { Type } from 'protobufjs';
import protobuf from 'protobufjs';
import { decoded, type MessageCodec } from './schema.ts';

type Fields = Readonly<Record<string, unknown>>;

/** Returns the same object that binary decoding would. @throws TypeError if `json` is not a valid message */
export function fromJson({ type }: MessageCodec, json: unknown): object {
  if (typeof json !== 'object' || json === null || Array.isArray(json)) {
    throw new TypeError('a message must be a JSON object');
  }
  return decoded(type, type.fromObject(inCamelCase(json) as Fields));
}

/** Converts a message that `encode` would accept. */
export function toJson({ originalType }: MessageCodec, message: object): Fields {
  return fieldsOf(originalType, message as Fields);
}

function inCamelCase(json: unknown): unknown {
  if (Array.isArray(json)) {
    return json.map(inCamelCase);
  }
  if (typeof json !== 'object' || json === null) {
    return json;
  }
  return Object.fromEntries(
    Object.entries(json).map(([name, value]) => [protobuf.util.camelCase(name), inCamelCase(value)]),
  );
}

function fieldsOf(type: Type, message: Fields): Fields {
  const fields: Record<string, unknown> = {};
  for (const field of type.fieldsArray) {
    const value = message[protobuf.util.camelCase(field.name)];
    const converted =
      field.repeated && Array.isArray(value)
        ? value.map((each) => jsonValueOf(field, each))
        : jsonValueOf(field, value);
    const isDefault = converted === undefined || (field.repeated && value === undefined);
    if (!isDefault && !(Array.isArray(converted) && converted.length === 0)) {
      fields[field.name] = converted;
    }
  }
  return fields;
}

/** Returns the JSON value of a field, or `undefined` for its default value. */
function jsonValueOf({ resolvedType, type, repeated }: protobuf.Field, value: unknown): unknown {
  if (value === undefined || value === null) {
    return;
  }
  if (resolvedType instanceof protobuf.Type) {
    return fieldsOf(resolvedType, value as Fields);
  }
  if (resolvedType instanceof protobuf.Enum) {
    return Number(value) === 0 ? undefined : resolvedType.valuesById[Number(value)];
  }
  if (value instanceof Uint8Array) {
    return value.byteLength === 0 && !repeated ? undefined : Buffer.from(value).toString('base64');
  }
  if (!value) {
    return;
  }
  return type.endsWith('64') ? String(value) : value;
}
