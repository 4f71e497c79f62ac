/**
 * Messages as JSON, as protobuf has it: numbers of 64 bits are texts, bytes are in base64, and what has its default is
 * left out. Names may come in camel case, too.
 */
import type { Type } from 'protobufjs';
import protobuf from 'protobufjs';
import { decoded, type MessageCodec } from './schema.ts';

type Fields = Readonly<Record<string, unknown>>;

/** As if it had come as bytes. @throws TypeError when it is no such message */
export function fromJson({ type }: MessageCodec, json: unknown): object {
  if (typeof json !== 'object' || json === null || Array.isArray(json)) {
    throw new TypeError('a message is an object');
  }
  return decoded(type, type.fromObject(inCamelCase(json) as Fields));
}

/** Of a message that could be sent as bytes. */
export function toJson({ writtenType }: MessageCodec, message: object): Fields {
  return fieldsOf(writtenType, message as Fields);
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
    const shown =
      field.repeated && Array.isArray(value) ? value.map((each) => shownAs(field, each)) : shownAs(field, value);
    const isDefault = shown === undefined || (field.repeated && value === undefined);
    if (!isDefault && !(Array.isArray(shown) && shown.length === 0)) {
      fields[field.name] = shown;
    }
  }
  return fields;
}

/** `undefined` for a default. */
function shownAs({ resolvedType, type, repeated }: protobuf.Field, value: unknown): unknown {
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
