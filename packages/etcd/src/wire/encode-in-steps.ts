/** Encodes a message with very many keys, events or leases in slices, and yields to the event loop between them. */
import protobuf, { type Field, type Type } from 'protobufjs';
import { KEYS_PER_STEP } from 'zlayer-coordination';
import { nextTurn } from '../system/timers.ts';
import { toJson } from './json.ts';
import { encodeAs } from './schema.ts';

/** How to assemble an encoded message from parts. */
export interface Format<Part> {
  message(type: Type, message: object): Part;
  /** Encodes some elements of a repeated field. */
  elements(type: Type, field: Field, elements: readonly unknown[]): Part;
  /** Turns an encoded message into an element of a field. */
  element(field: Field, message: Part): Part;
  /** Adds fields, each with at least one part, to an encoded message. */
  join(message: Part, fields: ReadonlyMap<Field, readonly Part[]>): Part;
}

/** The wire type of a field that starts with its length. */
const LENGTH_DELIMITED = 2;

/** A decoder merges concatenated messages, and appends the elements of their repeated fields. */
export const BINARY: Format<Buffer> = {
  message: encodeAs,
  elements: (type, { name }, elements) => encodeAs(type, { [name]: elements }),
  element: ({ id }, message) => {
    const head = protobuf.Writer.create()
      .uint32((id << 3) | LENGTH_DELIMITED)
      .uint32(message.byteLength);
    return Buffer.concat([head.finish(), message]);
  },
  join: (message, fields) => Buffer.concat([message, ...[...fields.values()].flat()]),
};

export const JSON_TEXT: Format<string> = {
  message: (type, message) => JSON.stringify(toJson({ type }, message)),
  elements: (type, { name }, elements) => {
    const [list] = Object.values(toJson({ type }, { [name]: elements }));
    return JSON.stringify(list).slice(1, -1);
  },
  element: (_field, message) => message,
  join: (message, fields) => {
    const added = [...fields].map(
      ([{ protoName, repeated }, parts]) => `"${protoName}":${repeated ? `[${parts.join()}]` : parts.join()}`,
    );
    return `{${(message === '{}' ? added : [message.slice(1, -1), ...added]).join()}}`;
  },
};

/** Returns a promise only if the message takes more than one step. */
export function encodeInSteps<Part>(format: Format<Part>, type: Type, message: object): Part | Promise<Part> {
  return countElements(type, message) <= KEYS_PER_STEP
    ? format.message(type, message)
    : encodeLarge(format, type, message);
}

async function encodeLarge<Part>(format: Format<Part>, type: Type, message: object): Promise<Part> {
  const rest: Record<string, unknown> = { ...message };
  const fields = new Map<Field, readonly Part[]>();
  for (const field of growingFieldsOf(type)) {
    const elements = elementsOf(field, message);
    const inner = growingTypeOf(field);
    const parts: Part[] = [];
    for (let first = 0; first < elements.length; first += inner === null ? KEYS_PER_STEP : 1) {
      parts.push(
        inner === null
          ? format.elements(type, field, elements.slice(first, first + KEYS_PER_STEP))
          : format.element(field, await encodeInSteps(format, inner, Object(elements[first]))),
      );
      await nextTurn();
    }
    if (parts.length > 0) {
      fields.set(field, parts);
      rest[field.name] = undefined;
    }
  }
  return format.join(format.message(type, rest), fields);
}

function countElements(type: Type, message: object): number {
  let count = 0;
  for (const field of growingFieldsOf(type)) {
    const elements = elementsOf(field, message);
    const inner = growingTypeOf(field);
    count +=
      inner === null
        ? elements.length
        : elements.reduce<number>((sum, each) => sum + countElements(inner, Object(each)), 0);
  }
  return count;
}

function elementsOf({ name, repeated }: Field, message: object): readonly unknown[] {
  const value = Reflect.get(message, name) ?? null;
  return value === null ? [] : repeated ? value : [value];
}

const growingFields = new Map<Type, readonly Field[]>();

/** Returns the fields that are repeated, or contain one that is. */
function growingFieldsOf(type: Type): readonly Field[] {
  let fields = growingFields.get(type);
  if (fields === undefined) {
    fields = type.fieldsArray.filter((field) => field.repeated || growingTypeOf(field) !== null);
    growingFields.set(type, fields);
  }
  return fields;
}

function growingTypeOf({ resolvedType }: Field): Type | null {
  return resolvedType instanceof protobuf.Type && growingFieldsOf(resolvedType).length > 0 ? resolvedType : null;
}
