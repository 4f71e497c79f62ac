/**
 * Converts plain data to JSON, so that different values never look the same. A value that JSON cannot represent becomes
 * an object with one field, whose name starts with `$`. If one of the application's own field names starts with `$`, it
 * gets a second `$`.
 */

import { types } from 'node:util';
import type { JsonValue } from '../core/membership/membership.ts';
import { ValueCodec } from './msgpack-codec.ts';
import { bytesOf, containerTypeOf, hasHoles, nameOfClass } from './value-format.ts';

const packedValues = new ValueCodec('value');

/**
 * Converts a value. The fields of an object are sorted, because their order is ignored when states are compared. The
 * order of a `Map` or `Set` matters, and is kept.
 * @param enclosing - The containers around `value`. A reference to one of them is shown as the number of levels up to it.
 */
export function toTaggedJson(value: unknown, enclosing: readonly object[] = []): JsonValue {
  if (typeof value !== 'object' || value === null) {
    return primitiveToJson(value);
  }
  if (enclosing.includes(value)) {
    return { $cycle: enclosing.length - enclosing.indexOf(value) };
  }
  const inner = [...enclosing, value];
  const convert = (member: unknown): JsonValue => toTaggedJson(member, inner);
  if (Array.isArray(value)) {
    return hasHoles(value)
      ? { $sparse: { ...fieldsToJson(value, convert), length: value.length } }
      : value.map(convert);
  }
  if (types.isMap(value)) {
    return { $Map: Array.from(value, ([key, member]) => [convert(key), convert(member)]) };
  }
  if (types.isSet(value)) {
    return { $Set: Array.from(value, convert) };
  }
  if (types.isDate(value)) {
    return { $Date: value.toJSON() };
  }
  if (ArrayBuffer.isView(value) || types.isArrayBuffer(value)) {
    return { [`$${nameOfClass(value)}`]: Buffer.from(bytesOf(value)).toString('hex') };
  }
  const fields = fieldsToJson(value, convert);
  return containerTypeOf(value) === 'dictionary' ? { $dictionary: fields } : fields;
}

function primitiveToJson(value: unknown): JsonValue {
  switch (typeof value) {
    case 'undefined':
      return { $undefined: true };
    case 'bigint':
      return { $bigint: String(value) };
    case 'number':
      if (Object.is(value, -0)) {
        return { $number: '-0' };
      }
      return Number.isFinite(value) ? value : { $number: String(value) };
    case 'string':
    case 'boolean':
      return value;
    default:
      return null;
  }
}

function fieldsToJson(object: object, convert: (member: unknown) => JsonValue): Record<string, JsonValue> {
  const fields = Object.keys(object)
    .sort()
    .map((name): [string, JsonValue] => {
      const value: unknown = Reflect.get(object, name);
      const unpacked = name === '$packed' ? tryUnpack(value) : null;
      if (unpacked !== null) {
        return [name, convert(unpacked.value)];
      }
      const escapedName = name.startsWith('$') ? `$${name}` : name;
      return [escapedName, convert(value)];
    });
  return Object.fromEntries(fields);
}

/**
 * Decodes a `$packed` field, or returns `null` if it is invalid. Timers, effects and idempotency keys store encoded
 * values in such fields. The fields are shown decoded, because the encoded bytes may differ between equal states.
 */
function tryUnpack(packed: unknown): { readonly value: unknown } | null {
  try {
    return typeof packed === 'string' ? { value: packedValues.decode(Buffer.from(packed, 'latin1')) } : null;
  } catch {
    return null;
  }
}
