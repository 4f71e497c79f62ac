/** The fingerprint of release 0.9.0, which defines the stored values. It is simple, but needs much memory. */

import { createHash } from 'node:crypto';
import { types } from 'node:util';
import { prototypeOf } from '../../src/base/realm.ts';
import { bytesOf, containerTypeOf } from '../../src/data/value-format.ts';

/**
 * If the text that represents an object is longer than this, its hash is used instead. That keeps the text of the whole
 * input small, even if the input refers to the object many times.
 */
const TEXT_LENGTH_MAX = 256;

/** The classes in which web frameworks pass input. Their content is a list of names and values. */
const FORMS: ReadonlySet<unknown> = new Set(['URLSearchParams', 'FormData', 'Headers']);

/**
 * Returns a hash of the content of `value`. It ignores object identity, and the order of properties and form fields.
 * Returns `null` if the value has content that cannot be read here, such as a file or the private fields of a class.
 */
export function referenceFingerprintOf(value: unknown): string | null {
  const seen = new Map<object, string>();
  let isComplete = true;
  const textOf = (part: unknown): string => {
    if (typeof part !== 'object' || part === null) {
      if (typeof part === 'function' || typeof part === 'symbol') {
        isComplete = false;
      }
      if (typeof part === 'string') {
        return JSON.stringify(part);
      }
      const shown = Object.is(part, -0) ? '-0' : String(part);
      return `${typeof part} ${shown}`;
    }
    let text = seen.get(part);
    if (text === undefined) {
      seen.set(part, `cycle ${seen.size}`);
      const content = contentOf(part);
      if (content === null) {
        isComplete = false;
      }
      text = `(${content?.map(textOf).join()})`;
      text = text.length > TEXT_LENGTH_MAX ? hashOf(text) : text;
      seen.set(part, text);
    }
    return text;
  };
  const text = textOf(value);
  return isComplete ? hashOf(text) : null;
}

/** Returns the kind of an object, followed by its parts. Returns `null` if its content cannot be read. */
function contentOf(object: object): unknown[] | null {
  const type = containerTypeOf(object);
  const tag: unknown = Reflect.get(object, Symbol.toStringTag);
  // Safe: `members` is used only for the kinds that are iterable.
  const members = object as Iterable<[string, unknown]>;
  if (type === 'map' || type === 'set') {
    return [type, ...members];
  }
  if (FORMS.has(tag)) {
    // The sort is stable, so the values of one field keep their order.
    const fields = [...members].sort(([a], [b]) => compareNames(a, b));
    return ['form', ...fields];
  }
  if (types.isDate(object) || tag === 'URL') {
    return [tag ?? 'Date', types.isDate(object) ? object.getTime() : String(object)];
  }
  if (ArrayBuffer.isView(object) || types.isArrayBuffer(object)) {
    return [tag, hashOf(bytesOf(object))];
  }
  const mayHavePrivateContent = type === null && hasMethods(object);
  if (mayHavePrivateContent || Object.getOwnPropertySymbols(object).length > 0) {
    return null;
  }
  const names = Object.getOwnPropertyNames(object).sort();
  return [type === 'array' ? type : 'object', ...names.flatMap((name) => [name, Reflect.get(object, name)])];
}

/**
 * True if the object's class or a base class has methods, which suggests private content. An instance without methods,
 * such as Fastify's parameters, is assumed to show all of its content as properties.
 */
function hasMethods(object: object): boolean {
  const prototype: object | null = prototypeOf(object);
  if (prototype === null || prototype === Object.prototype) {
    return false;
  }
  return Reflect.ownKeys(prototype).some((name) => name !== 'constructor') || hasMethods(prototype);
}

function compareNames(a: string, b: string): number {
  if (a < b) {
    return -1;
  }
  return a > b ? 1 : 0;
}

function hashOf(content: string | Uint8Array): string {
  return createHash('sha256').update(content).digest().toString('base64url', 0, 18);
}
